// Sends one request to one node. It doesn't use `fetch`, which has no option for the cluster's own certificate authority.
// It uses neither proxies nor redirects, so only the nodes see the access token.

import { Buffer } from "node:buffer";
import dns from "node:dns";
import http from "node:http";
import net from "node:net";
import tls from "node:tls";
import { clearTimeout, setTimeout } from "./clock.js";
import { isDenial, PalisadeError, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { decode } from "./response.js";
import { readSettings } from "./settings.js";

/** The time limit for opening a connection, including the TLS handshake. */
const CONNECT_TIMEOUT_MS = 5_000;
/** The time after which a new connection tries the next address of its host. */
const ADDRESS_TIMEOUT_MS = 1_000;
/** Limits the body of a response. Even the largest response of a node, that of get_lock, fits. */
const RESPONSE_BYTES_MAX = 16 << 20;
/** These limit the unused connections to each node. */
const IDLE_CONNECTIONS_MAX = 4;
const IDLE_TIMEOUT_MS = 60_000;
/** The first byte of a TLS alert. */
const TLS_ALERT = 0x15;

export class Transport {
  #settings;
  /**
   * For each endpoint, two pools of connections, and `firstAddress`: the index of the address that a new connection tries first.
   * A poll that waits has its own connection. If the process runs out of files, it can't take that of the renewals.
   */
  #routes = new Map();
  /** The sockets that finished connecting. A request that failed on any other socket can't have reached a node. */
  #connected = new WeakSet();

  constructor(settings) {
    this.#settings = settings;
  }

  /** Makes the next request take another path. An endpoint can be a load balancer, or a name with several addresses. */
  avoid(endpoint, isPoll) {
    const route = this.#route(endpoint);
    route.firstAddress++;
    closeIdle(isPoll ? route.polls : route.calls);
  }

  closeIdle() {
    this.#routes.forEach(({ calls, polls }) => [calls, polls].forEach(closeIdle));
  }

  /**
   * Returns `{ body, sent }` or `{ error, status, isFinal, mayHaveArrived }`. It never rejects.
   *
   * `sent` is when the request was sent. `isFinal` means that every node would return this error. `mayHaveArrived` means that the
   * request may have taken effect.
   */
  async post({ endpoint, tokenBase }, operation, content, { signal, timeout, isPoll }) {
    const sent = now();
    let request, socket;
    const abort = () => request.destroy(new Error("it didn't respond in time"));
    const timer = setTimeout(abort, timeout);
    signal.addEventListener("abort", abort);
    try {
      const agent = this.#route(endpoint)[isPoll ? "polls" : "calls"];
      request = http.request(`http://${endpoint}/v1/${operation}`, { method: "POST", agent });
      if (tokenBase) request.setHeader("Palisade-Token-Base", tokenBase);
      request.setHeader("Content-Type", "application/json");
      if (this.#settings.token) request.setHeader("Authorization", `Bearer ${this.#settings.token}`);
      request.on("socket", (assigned) => (socket = assigned));
      const response = await exchange(request, content);
      const text = await readBody(response);
      if (response.statusCode === 401) {
        this.#reload();
        // A new client certificate only takes effect on a new connection.
        this.closeIdle();
      }
      return { sent, ...decode(endpoint, response.statusCode, text, operation) };
    } catch (cause) {
      const error = explain(endpoint, cause, socket);
      return { error, mayHaveArrived: this.#connected.has(socket) && !isDenial(error) };
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
    }
  }

  #route(endpoint) {
    if (!this.#routes.has(endpoint)) {
      const pool = () => {
        const agent = new http.Agent({ keepAlive: true, maxFreeSockets: IDLE_CONNECTIONS_MAX, timeout: IDLE_TIMEOUT_MS });
        // The agent is only the connection pool. `#connect` adds TLS, so requests use `http://` URLs even with TLS.
        agent.createConnection = (options) => this.#connect(options, this.#route(endpoint).firstAddress);
        return agent;
      };
      this.#routes.set(endpoint, { calls: pool(), polls: pool(), firstAddress: 0 });
    }
    return this.#routes.get(endpoint);
  }

  #connect({ host, port }, firstAddress) {
    this.#reload();
    const { secureContext, serverName } = this.#settings;
    const name = serverName ?? host;
    const lookup = lookUpFrom(firstAddress);
    const target = { host, port, lookup, autoSelectFamily: true, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS };
    const socket = !secureContext ? net.connect(target) : tls.connect({
      ...target,
      secureContext,
      servername: net.isIP(name) ? undefined : name,
      checkServerIdentity: (_, certificate) => tls.checkServerIdentity(name, certificate),
      // Otherwise NODE_TLS_REJECT_UNAUTHORIZED=0 would send the access token to anybody.
      rejectUnauthorized: true,
    });
    const timer = setTimeout(() => socket.destroy(new Error("the connection timed out")), CONNECT_TIMEOUT_MS);
    socket.once("close", () => clearTimeout(timer));
    socket.once(secureContext ? "secureConnect" : "connect", () => {
      clearTimeout(timer);
      this.#connected.add(socket);
    });
    return socket.setNoDelay(true);
  }

  /** Reads the context file again, so that new credentials take effect without a restart. It never turns TLS off. */
  #reload() {
    if (!this.#settings.secureContext) return;
    try {
      const current = readSettings(this.#settings.path);
      if (current.secureContext) this.#settings = current;
    } catch {
      // The files can be incomplete while they are replaced, so the previous settings stay in use.
    }
  }
}

function closeIdle(agent) {
  for (const idle of Object.values(agent.freeSockets).flat()) idle.destroy();
}

/** Returns a replacement for `dns.lookup` whose list of addresses starts at this index. */
function lookUpFrom(index) {
  return (host, options, done) =>
    dns.lookup(host, options, (error, found, family) => {
      if (!Array.isArray(found)) return done(error, found, family);
      done(error, [...found.slice(index % found.length), ...found.slice(0, index % found.length)]);
    });
}

/** Sends the request, and returns the head of its response. Node.js skips responses with status 1xx, except for 101. */
function exchange(request, content) {
  return new Promise((resolve, reject) => {
    // Without this listener, the request would end with neither a response nor an error.
    request.on("upgrade", (_, socket) => {
      socket.destroy();
      reject(new Error("it has switched to another protocol"));
    });
    request.on("response", resolve).on("error", reject).end(content);
  });
}

async function readBody(response) {
  const chunks = [];
  let size = 0;
  for await (const chunk of response) {
    size += chunk.length;
    if (size > RESPONSE_BYTES_MAX) throw new Error(`its response has more than ${RESPONSE_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

/** Turns a connection error into TLS_FAILED or UNAVAILABLE. */
function explain(endpoint, cause, socket) {
  const text = cause.reason || cause.message || cause.code;
  if (/wrong version number|packet length too long/.test(text)) {
    const detail = `${endpoint} runs without TLS, but the context has a CA certificate`;
    return new PalisadeError("TLS_FAILED", detail, "Connect with endpoints only, or start the node with TLS.");
  }
  if (cause.rawPacket?.[0] === TLS_ALERT) {
    const detail = `${endpoint} uses TLS, but this client has no context with a CA certificate`;
    return new PalisadeError("TLS_FAILED", detail, "Set PALISADE_CONTEXT to a context of this cluster.");
  }
  if (socket?.authorizationError || /^(ERR_SSL_|EPROTO$)/.test(cause.code)) {
    const detail = `the TLS handshake with ${endpoint} failed: ${text}`;
    return new PalisadeError("TLS_FAILED", detail, "Get a current context of this cluster.");
  }
  return unreachable(`could not reach ${endpoint}: ${text}`);
}
