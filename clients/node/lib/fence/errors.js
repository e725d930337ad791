// @ts-check
// Defines the errors of a fence, and recognizes them in the errors of a driver.

import { LockLost, PalisadeError } from "../errors.js";

export class FenceError extends PalisadeError {
  /** @override */
  name = "FenceError";
}

export class StaleToken extends LockLost {
  /** @param {{ name: string, slot: number, token: number }} hold @param {number} lowestAccepted */
  constructor({ name, slot, token }, lowestAccepted) {
    const detail = `stale token ${token} of ${name} (slot ${slot}), the lowest accepted is ${lowestAccepted}`;
    super("STALE", detail, "Stop the work, and acquire the lock again.");
    this.lock = name;
    this.slot = slot;
    this.presented = token;
    this.lowestAccepted = lowestAccepted;
  }
}

/** @param {string} what @param {string} advice */
export function refusal(what, advice) {
  return new FenceError("REFUSED", `the fence cannot check ${what}`, advice);
}

export function onReplica() {
  const detail = "the fence cannot check a token on a replica (read_only is on)";
  return new FenceError("CANNOT_DECIDE", detail, "Use the primary, or read after START TRANSACTION READ ONLY.");
}

/** pg has the SQLSTATE in `code`, where the drivers of MySQL have a name. @param {any} error */
function stateOf(error) {
  return error?.sqlState ?? error?.code;
}

/**
 * Returns a `StaleToken` if the database has rejected the token of this hold.
 * @param {any} error @param {import("../hold.js").Grant} hold
 */
export function rejectionIn(error, hold) {
  if (stateOf(error) !== "PF412") return undefined;
  const tokens = /stale token (\d+).*(?:the lowest accepted is|the row has) (\d+)/s.exec(error.message);
  return Number(tokens?.[1]) === hold.token ? new StaleToken(hold, Number(tokens?.[2])) : undefined;
}

/**
 * Returns whether a rejection is about a different lock. Locks that were granted together have the same token.
 * @param {any} error @param {import("../hold.js").Grant} hold
 */
export function namesOtherLock(error, { name, slot }) {
  const named = /stale token \d+ of (.* \(slot \d+\)), the lowest/s.exec(error?.message)?.[1];
  return named !== undefined && named !== `${name} (slot ${slot})`;
}

/**
 * Returns whether the server has ended the session. The drivers of MySQL call such an error fatal.
 * @param {any} error @returns {boolean}
 */
export function endsSession(error) {
  return error?.fatal === true || error?.errno === 1927 || /^(57P0[12]|ECONNRESET|EPIPE)$/.test(error?.code);
}

/** Explains the error of a statement that the fence has put into a transaction. @param {any} error @returns {unknown} */
export function explainLone(error) {
  if (stateOf(error) !== "2D000") return error;
  const advice = "Remove its COMMIT and ROLLBACK, and call it once for each batch.";
  return Object.assign(refusal("a procedure or a DO block that ends its transaction", advice), { cause: error });
}

/**
 * Explains why a claim or a check has failed. Other errors stay those of the driver, so that programs repeat them as usual.
 * @param {any} error @returns {unknown}
 */
export function explain(error) {
  const state = stateOf(error);
  /** @param {string} detail @param {string} [advice] */
  const cannotDecide = (detail, advice) => Object.assign(new FenceError("CANNOT_DECIDE", detail, advice), { cause: error });
  if (state === "PF425" || state === "25P01") {
    const detail = "the check ran outside a transaction, so a newer holder could write between the check and your write";
    return cannotDecide(detail, "Begin a transaction first. After a deadlock, begin it again.");
  }
  if (/^PF\d{3}$/.test(state)) return cannotDecide(error.message.replace(/^.*?palisade: /, ""));
  if (error?.errno === 1290 && /read.only/.test(error.message)) return Object.assign(onReplica(), { cause: error });
  // A schema, a function, a procedure or a table is missing.
  if (["3F000", "42883", "42P01"].includes(state) || error?.errno === 1305 || error?.errno === 1146) {
    const advice =
      "Call `fence.install(pool)` for a new database, or after an upgrade. If the high-water marks are lost, restore them first.";
    return cannotDecide("the database lacks the SQL of the fence, or its high-water marks", advice);
  }
  return error;
}
