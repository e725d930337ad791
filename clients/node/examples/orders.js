// This HTTP service stores orders only for the current holder of the lock "orders". See docs/fence/check/README.md.
//
//   node orders.js PORT

import { Buffer } from "node:buffer";
import { createServer } from "node:http";
import process from "node:process";
import { connect } from "palisade-locks";

/** @import { IncomingMessage } from "node:http" */
/** @import { CheckResult } from "palisade-locks" */

const LOCK = "orders";
const ORDER_BYTES_MAX = 1 << 20;
// The cluster doesn't distinguish malformed text from a forged sequencer. Node.js joins repeated headers, so they don't match.
const SEQUENCER = /^(?=.{0,4096}$)[\w-]+\.[\w-]+\.[\w-]{86}$/;

const client = connect();
/** The orders and the high-water mark live in memory. With a database, update both in one transaction. @type {string[]} */
const orders = [];
let mark = 0;

/** An error response (RFC 9457). */
class Problem extends Error {
  /** @param {number} status @param {string} title @param {string} detail */
  constructor(status, title, detail, fields = {}) {
    super(detail);
    this.document = { type: `urn:palisade:${title.toLowerCase().replaceAll("_", "-")}`, title, status, detail, ...fields };
  }
}

/** Returns the hold behind a genuine sequencer for the lock. The hold may have ended. @param {IncomingMessage} request */
async function verify(request) {
  const text = request.headers["palisade-sequencer"]?.toString();
  if (text === undefined) throw new Problem(428, "SEQUENCER_REQUIRED", "send your sequencer in the Palisade-Sequencer header");
  if (!SEQUENCER.test(text)) throw new Problem(400, "MALFORMED", "the text is not a sequencer; send one sequencer, unchanged");
  const hold = await client.check(text, LOCK);
  if (["current", "superseded", "ended"].includes(hold.state)) return hold;
  if (["invalid_signature", "unknown_key"].includes(hold.state)) throw new Problem(401, hold.state.toUpperCase(), hold.message);
  if (hold.state === "wrong_lock") throw new Problem(403, "WRONG_LOCK", hold.message);
  if (hold.state === "never_granted") throw new Problem(412, "NOT_HOLDING", hold.message);
  throw new Error(`the cluster returned the unknown state ${hold.state}`);
}

/**
 * Raises the high-water mark and appends the order. A claim has no order, and shared holders may claim too.
 * @param {CheckResult} hold @param {string} [order]
 */
function store(hold, order) {
  if (hold.slot !== 0) throw new Problem(403, "WRONG_SLOT", "only slot 0 protects the orders");
  if (order !== undefined && hold.mode !== "exclusive") throw new Problem(403, "WRONG_MODE", "writing needs an exclusive lock");
  // A newer holder may have claimed since the check. There is no `await` between the comparison and the write, so they are atomic.
  const sender = { lock: LOCK, slot: hold.slot, presented: hold.token };
  if (hold.token < mark) {
    throw new Problem(412, "STALE", "a newer holder has claimed; stop the work", { ...sender, lowest_accepted: mark });
  }
  if (!hold.isCurrent) throw new Problem(412, "STALE", hold.message, sender);
  mark = hold.token;
  if (order !== undefined) orders.push(order);
}

/** @param {IncomingMessage} request */
async function readOrder(request) {
  const chunks = [];
  let bytes = 0;
  for await (const chunk of request) {
    bytes += chunk.length;
    if (bytes <= ORDER_BYTES_MAX) chunks.push(chunk);
  }
  if (bytes > ORDER_BYTES_MAX) {
    throw new Problem(413, "Content Too Large", "an order must have at most 1 MiB", { type: "about:blank" });
  }
  return Buffer.concat(chunks).toString();
}

/** @param {IncomingMessage} request */
async function handle(request) {
  const order = await readOrder(request);
  switch (`${request.method} ${request.url?.split("?")[0]}`) {
    case "GET /orders":
      return orders.join("\n");
    case "POST /claim":
      store(await verify(request));
      return "claimed";
    case "POST /orders":
    case "POST /":
      store(await verify(request), order);
      return "stored";
    default:
      throw new Problem(404, "Not Found", "use /orders or /claim", { type: "about:blank" });
  }
}

/** A failed call says nothing about the sender. @param {unknown} error */
function undecided(error) {
  console.error(`could not check a sequencer: ${error}`);
  return new Problem(500, "CANNOT_DECIDE", "could not check the sequencer; retry the request later");
}

createServer(async (request, response) => {
  try {
    const text = await handle(request);
    response.writeHead(200, { "Content-Type": "text/plain; charset=utf-8" }).end(`${text}\n`);
  } catch (error) {
    const { document } = error instanceof Problem ? error : undecided(error);
    if (document.status === 401) response.setHeader("WWW-Authenticate", "Palisade-Sequencer");
    response.writeHead(document.status, { "Content-Type": "application/problem+json" }).end(`${JSON.stringify(document)}\n`);
  }
}).listen(Number(process.argv[2] ?? 8080), "127.0.0.1", () => console.log("listening"));
