// Sends one request to one node. It doesn't use `fetch`, which has no option for the cluster's own certificate authority.
// It uses neither proxies nor redirects, so only the nodes see the access token.
//
// Its sockets and timers don't keep the process alive, so whoever waits for a response needs a timer of its own.

import { Buffer } from "node:buffer";
import http from "node:http";
import net from "node:net";
import tls from "node:tls";
import { URL, urlToHttpOptions } from "node:url";
import { clearInterval, clearTimeout, setInterval, setTimeout } from "./clock.js";
import { isDenial, PalisadeError, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { hostNameOf } from "./names.js";
import { decode } from "./response.js";
import { readSettings } from "./settings.js";

/** The time limit for opening a connection, including the TLS handshake, but not the DNS lookup. */
export const CONNECT_TIMEOUT_MS = 5_000;
/** A TCP handshake keeps the process alive even after `unref`. So it gets only this time once no caller waits for its request. */
const UNWANTED_CONNECT_MS = 500;
/** The time after which a new connection tries the next address of its host. */
export const ADDRESS_TIMEOUT_MS = 1_000;
/** Limits the body of a response. Even the largest response of a node, that of get_lock, fits. */
export const RESPONSE_BYTES_MAX = 16 << 20;
/** These limit the unused connections to each node. */
export const IDLE_CONNECTIONS_MAX = 4;
export const IDLE_TIMEOUT_MS = 60_000;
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
  /** The token base in the last successful response. */
  #tokenBase;
  /** For each socket to a host name, the promise of `#lookUp`. */
  #lookups = new WeakMap();

  constructor(settings) {
    this.#settings = settings;
  }

  /** Makes the next request take another path. An endpoint can be a load balancer, or a name with several addresses. */
  avoid(endpoint, isPoll) {
    const route = this.#route(endpoint);
    route.firstAddress++;
    closeIdle(isPoll ? route.polls : route.calls);
  }

  hasIdle(endpoint, isPoll) {
    const route = this.#route(endpoint);
    return Object.values((isPoll ? route.polls : route.calls).freeSockets).flat().length > 0;
  }

  /** Returns the endpoint's `HostName`, or undefined for an IP address. */
  nameOf(endpoint) {
    return this.#route(endpoint).name;
  }

  closeIdle() {
    this.#routes.forEach(({ calls, polls }) => [calls, polls].forEach(closeIdle));
  }

  /**
   * Returns `{ body, sent }` or `{ error, status, isFinal, mayHaveArrived }`. It never rejects.
   *
   * `sent` is when the request was sent. `isFinal` means that every node would return this error. `mayHaveArrived` means that the
   * request may have taken effect. `isFromCluster` is added if a node has accepted the request as meant for its cluster.
   * `onSent` is called when the request has a connection whose handshake is complete. `isWanted` returns whether a caller is
   * waiting for the response.
   */
  async post({ endpoint, tokenBase }, operation, content, { signal, timeout, isPoll, isWanted }, onSent = () => {}) {
    const sent = now();
    let request, socket, handshakeCheck;
    const abort = () => request.destroy(new Error("it didn't respond in time"));
    const timer = setTimeout(abort, timeout).unref();
    signal.addEventListener("abort", abort);
    try {
      const route = this.#route(endpoint);
      route.url ??= urlToHttpOptions(new URL(`http://${endpoint}`));
      const { hostname, port } = route.url;
      const agent = isPoll ? route.polls : route.calls;
      if (route.name?.needsLookup(this.#canVerify()) && isWanted()) route.name.demand();
      request = http.request({ hostname, port, path: `/v1/${operation}`, method: "POST", agent });
      if (tokenBase) request.setHeader("Palisade-Token-Base", tokenBase);
      request.setHeader("Content-Type", "application/json");
      if (this.#settings.token) request.setHeader("Authorization", `Bearer ${this.#settings.token}`);
      request.on("socket", (assigned) => {
        socket = assigned;
        socket.unref?.();
        if (this.#connected.has(socket)) return onSent();
        this.#whenReady(socket, onSent);
        handshakeCheck = setInterval(() => socket.connecting && !isWanted() && abort(), UNWANTED_CONNECT_MS).unref();
      });
      // Never wait for the connection here. An interceptor such as nock connects only after it has seen the whole request.
      if (route.name) request.on("socket", (assigned) => this.#sendToName(request, assigned, route, content));
      else request.end(content);
      const response = await responseTo(request);
      const text = await readBody(response);
      const theirBase = response.headers["palisade-token-base"];
      if (response.statusCode === 200 && Number(theirBase) > 0) this.#tokenBase = theirBase;
      if (response.statusCode === 503 && theirBase === undefined) route.name?.noteRefusal();
      if (response.statusCode === 401) {
        this.#reload();
        // A new client certificate only takes effect on a new connection.
        this.closeIdle();
      }
      return { sent, isFromCluster: theirBase !== undefined, ...decode(endpoint, response.statusCode, text, operation) };
    } catch (cause) {
      const error = explain(endpoint, cause, socket, this.nameOf(endpoint)?.trouble());
      return { error, mayHaveArrived: this.#connected.has(socket) && !isDenial(error) };
    } finally {
      clearTimeout(timer);
      clearInterval(handshakeCheck);
      signal.removeEventListener("abort", abort);
    }
  }

  /** Sends a request once it is known whether DNS has confirmed the socket's address. If not, other clusters must refuse it. */
  async #sendToName(request, socket, route, content) {
    // An interceptor puts a socket of its own in front of the one from `#connect`.
    if (!this.#lookups.has(socket)) this.#lookups.set(socket, this.#lookUp(route));
    try {
      const { tokenBase } = await this.#lookups.get(socket);
      if (tokenBase) request.setHeader("Palisade-Token-Base", tokenBase);
      request.end(content);
    } catch (error) {
      request.destroy(error);
    }
  }

  #whenReady(socket, action = () => {}) {
    socket.once(this.#settings.secureContext ? "secureConnect" : "connect", () => {
      this.#connected.add(socket);
      // A socket gets a new handle for each address that it tries.
      socket.unref?.();
      action();
    });
  }

  #canVerify() {
    return Boolean(this.#settings.secureContext || this.#tokenBase);
  }

  #route(endpoint) {
    if (!this.#routes.has(endpoint)) {
      const pool = () => {
        const agent = new http.Agent({ keepAlive: true, maxFreeSockets: IDLE_CONNECTIONS_MAX, timeout: IDLE_TIMEOUT_MS });
        // The agent is only the connection pool. `#connect` adds TLS, so requests use `http://` URLs even with TLS.
        agent.createConnection = (options) => this.#connect(options, this.#route(endpoint));
        return agent;
      };
      this.#routes.set(endpoint, { calls: pool(), polls: pool(), firstAddress: 0, name: hostNameOf(endpoint) });
    }
    return this.#routes.get(endpoint);
  }

  #connect({ host, port }, route) {
    this.#reload();
    const { secureContext, serverName } = this.#settings;
    const name = serverName ?? host;
    const found = route.name && this.#lookUp(route);
    // An interceptor may never call `lookup`.
    found?.catch(() => {});
    const lookup = (_, options, done) =>
      found.then(({ addresses, isCurrent }) => {
        if (socket.destroyed) return;
        if (!isCurrent) limitTime(socket, "connect", addresses.length * ADDRESS_TIMEOUT_MS);
        limitTime(socket, ready, CONNECT_TIMEOUT_MS);
        if (options.all) done(null, addresses);
        else done(null, addresses[0].address, addresses[0].family);
      }, done);
    const ready = secureContext ? "secureConnect" : "connect";
    const target = { host, port, lookup, autoSelectFamily: true, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT_MS };
    const socket = !secureContext ? net.connect(target) : tls.connect({
      ...target,
      secureContext,
      servername: net.isIP(name) ? undefined : name,
      checkServerIdentity: (_, certificate) => tls.checkServerIdentity(name, certificate),
      // Otherwise NODE_TLS_REJECT_UNAUTHORIZED=0 would send the access token to anybody.
      rejectUnauthorized: true,
    });
    if (found) this.#lookups.set(socket, found);
    else limitTime(socket, ready, CONNECT_TIMEOUT_MS);
    this.#whenReady(socket);
    return socket.setNoDelay(true);
  }

  /**
   * Returns the addresses of a route, beginning with the one that a new connection tries first. If DNS hasn't confirmed them, it
   * adds the `tokenBase` with which any other cluster refuses the connection's requests.
   */
  async #lookUp({ name, firstAddress }) {
    const { addresses, isCurrent } = await name.resolve(this.#canVerify());
    const first = firstAddress % addresses.length;
    const tokenBase = isCurrent ? undefined : this.#tokenBase;
    return { addresses: [...addresses.slice(first), ...addresses.slice(0, first)], isCurrent, tokenBase };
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

/** Destroys a socket unless it emits this event in time. */
function limitTime(socket, event, limit) {
  const timer = setTimeout(() => socket.destroy(new Error("the connection timed out")), limit).unref();
  for (const end of [event, "close"]) socket.once(end, () => clearTimeout(timer));
}

/** Returns the head of the response. Node.js skips responses with status 1xx, except for 101. */
function responseTo(request) {
  return new Promise((resolve, reject) => {
    // Without this listener, the request would end with neither a response nor an error.
    request.on("upgrade", (_, socket) => {
      socket.destroy();
      reject(new Error("it has switched to another protocol"));
    });
    request.on("response", resolve).on("error", reject);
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
function explain(endpoint, cause, socket, dnsTrouble) {
  const reason = cause.reason || cause.message || cause.code;
  const text = dnsTrouble && dnsTrouble !== reason ? `${reason}, and ${dnsTrouble}` : reason;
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
    return new PalisadeError(
      "TLS_FAILED",
      detail,
      "Get a current context of this cluster, with client ports instead of peer ports.",
    );
  }
  return unreachable(`could not reach ${endpoint}: ${text}`);
}
