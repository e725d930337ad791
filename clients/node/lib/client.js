// Implements `connect` and the client, which checks the caller's arguments and waits for locks.
// index.d.ts describes the public members. cluster.js explains the limits of a call, such as `hedgeDelay`.

import { hostname } from "node:os";
import { basename } from "node:path";
import { performance } from "node:perf_hooks";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Acquisition } from "./acquisition.js";
import { CALL_TIMEOUT_MS, Cluster, renewHedgeDelay } from "./cluster.js";
import { badArgument, LockLost, LockTimeout } from "./errors.js";
import { Session } from "./session.js";
import { findSettings } from "./settings.js";

const TTL_DEFAULT_MS = 10_000;
const TTL_MIN_MS = 2_000;
const TTL_MAX_MS = 86_400_000;
/** The longest delay that `setTimeout` supports. With a longer one, the timer would fire immediately. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;
/** After the timeout of a wait, the cluster has this long to confirm that the lock is busy. */
const CONFIRM_MS = 2_000;
/**
 * How long a failed lock call waits for the request that takes it out of the queue. Without this wait, the program might exit on
 * the error before that request is sent.
 */
const CLEANUP_WAIT_MS = 500;
/** Limits the calls of `holder` that are under way, and with them the connections. */
const READS_MAX = 2;

export function connect(options = {}) {
  checkOptions(options, ["context", "endpoints", "ttl", "clientName"]);
  const { ttl = TTL_DEFAULT_MS, clientName = defaultName() } = options;
  checkTime("ttl", ttl, { min: TTL_MIN_MS, max: TTL_MAX_MS });
  return new Client(new Cluster(findSettings(options)), Math.round(ttl), clientName);
}

class Client {
  #cluster;
  #ttl;
  #name;
  /** The latest session. */
  #session;
  /** For each call of `holder` that may be under way, the promise of the last one that has lined up for it. */
  #reads = Array(READS_MAX).fill(Promise.resolve());

  constructor(cluster, ttl, name) {
    this.#cluster = cluster;
    this.#ttl = ttl;
    this.#name = name;
  }

  async lock(name, options = {}) {
    checkOptions(options, ["timeout", "signal", "capacity", "shared", "metadata", "lockDelay"]);
    const { timeout = Infinity, signal, capacity, shared, metadata, lockDelay } = options;
    if (timeout !== Infinity) checkTime("timeout", timeout, { min: 0, max: TIMEOUT_MAX_MS });
    signal?.throwIfAborted();
    const mode = shared ? "shared" : "exclusive";
    const request = { lock: name, wait: timeout !== 0, mode, capacity, metadata, lock_delay_ms: lockDelay };
    return await this.#acquire(request, timeout, signal);
  }

  async #acquire(request, timeout, signal) {
    let session, acquisition, expired, timer;
    const cancel = () => session.fail(acquisition, signal.reason);
    const giveUp = () => session.giveUp(acquisition);
    // Callers take a LockTimeout to mean that another client does the work, so the cluster must have said that.
    const expire = () => {
      expired = new LockTimeout("WAIT_TIMED_OUT", `${request.lock} wasn't granted within ${timeout} ms`);
      timer = setTimeout(giveUp, CONFIRM_MS);
      session.timeOut(acquisition, expired);
    };
    if (timeout !== Infinity) timer = timeout === 0 ? setTimeout(giveUp, CALL_TIMEOUT_MS) : setTimeout(expire, timeout);
    signal?.addEventListener("abort", cancel);
    try {
      for (let isRepeated = false;; isRepeated = true) {
        acquisition = Object.assign(new Acquisition(request, isRepeated), { timeout: expired });
        session = this.#currentSession();
        session.add(acquisition);
        const { lock, error } = await acquisition.decided;
        if (lock) return lock;
        // If the request or its session has ended before the grant, it's safe to start again. But the LockLost may be the
        // reason of the caller's signal, if that belongs to another lock.
        if (error instanceof LockLost && !signal?.aborted) continue;
        await Promise.race([acquisition.released, sleep(CLEANUP_WAIT_MS, undefined, { ref: false })]);
        throw signal?.aborted ? signal.reason : error;
      }
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", cancel);
    }
  }

  async withLock(name, options, work) {
    if (work === undefined) [options, work] = [{}, options];
    if (typeof work !== "function") throw badArgument("the last argument of withLock must be a function");
    const lock = await this.lock(name, options);
    let result;
    try {
      result = await work(lock);
    } catch (error) {
      // The caller gets the error of the work, even if the release fails too.
      await lock.unlock().catch(() => {});
      // If the work passed `lock.signal` to a function of Node.js, a loss arrives wrapped in an AbortError. Unwrap it.
      throw error?.name === "AbortError" && error.cause instanceof LockLost ? error.cause : error;
    }
    await lock[Symbol.asyncDispose]();
    return result;
  }

  async holder(name, options = {}) {
    checkOptions(options, ["signal"]);
    const limits = { hedgeDelay: renewHedgeDelay(this.#ttl), signal: options.signal };
    const [content, deadline] = [JSON.stringify({ lock: name }), performance.now() + CALL_TIMEOUT_MS];
    const call = () => this.#cluster.call("get_lock", content, { ...limits, timeout: Math.max(1, deadline - performance.now()) });
    const read = this.#reads.shift().then(call);
    this.#reads.push(read);
    const { body, error } = await read;
    if (!body) throw error;
    const [holder] = body.lock.slots.flatMap((slot) => slot.held?.holders ?? []);
    return holder ? { token: holder.token, client: holder.client, metadata: holder.metadata } : null;
  }

  #currentSession() {
    if (!this.#session || this.#session.isOver) {
      this.#session = new Session({ cluster: this.#cluster, ttl: this.#ttl, clientName: this.#name }, this.#session);
    }
    return this.#session;
  }
}

function defaultName() {
  return `${basename(process.argv[1] ?? "node").slice(0, 15)}@${hostname().slice(0, 50)}:${process.pid}`;
}

/** Rejects unknown options. Otherwise a misspelled timeout would wait forever. */
function checkOptions(options, known) {
  if (typeof options !== "object" || options === null || Array.isArray(options)) {
    throw badArgument(`the options must be an object with any of these fields: ${known.join(", ")}`);
  }
  const unknown = Object.keys(options).find((option) => !known.includes(option));
  if (unknown) throw badArgument(`the option "${unknown}" is unknown; the options are ${known.join(", ")}`);
}

function checkTime(option, value, { min, max }) {
  if (typeof value !== "number" || !(value >= min && value <= max)) {
    throw badArgument(`${option} must be a number between ${min} and ${max} milliseconds, but is ${value}`);
  }
}
