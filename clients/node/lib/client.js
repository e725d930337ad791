// Implements `connect` and the client, which checks the caller's arguments and waits for locks.
// index.d.ts describes the public members. cluster.js explains the limits of a call, such as `hedgeDelay`.

import { hostname } from "node:os";
import { basename } from "node:path";
import process from "node:process";
import { CALL_TIMEOUT_MS, Cluster, HEDGE_DELAY_MAX_MS, lockHedgeDelay, renewHedgeDelay } from "./cluster.js";
import { badArgument, LockLost, LockTimeout, unreachable } from "./errors.js";
import { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import { Session } from "./session.js";
import { findSettings } from "./settings.js";

const TTL_DEFAULT_MS = 10_000;
const TTL_MIN_MS = 2_000;
const TTL_MAX_MS = 86_400_000;
/** The longest delay that `setTimeout` supports. With a longer one, the timer would fire immediately. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;
/** After the timeout of a wait, the cluster has this long to confirm that the lock is busy. */
const CONFIRM_MS = 2_000;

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
    const request = { lock: name, client: this.#name, mode, capacity, metadata, lock_delay_ms: lockDelay };
    if (timeout === 0) return await this.#acquire(request, { hedgeDelay: HEDGE_DELAY_MAX_MS, timeout: CALL_TIMEOUT_MS, signal });

    const waiting = new AbortController();
    let lastFailure = "";
    const onFailure = (error) => (lastFailure = `; the last error was ${error.message}`);
    const cancel = () => waiting.abort(signal.reason);
    const expire = () =>
      waiting.abort(new LockTimeout("WAIT_TIMED_OUT", `${name} wasn't granted within ${timeout} ms${lastFailure}`));
    const timer = timeout === Infinity ? undefined : setTimeout(expire, timeout);
    signal?.addEventListener("abort", cancel);
    try {
      const limits = { hedgeDelay: lockHedgeDelay(this.#ttl), signal: waiting.signal, onFailure };
      return await this.#acquire({ ...request, wait: true, poll: true }, limits);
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
    const limits = { hedgeDelay: renewHedgeDelay(this.#ttl), timeout: CALL_TIMEOUT_MS, signal: options.signal };
    const { body } = await this.#cluster.call("get_lock", { lock: name }, limits);
    const [holder] = body.lock.slots.flatMap((slot) => slot.held?.holders ?? []);
    return holder ? { token: holder.token, client: holder.client, metadata: holder.metadata } : null;
  }

  /** Repeats the request until it is granted. Each repeat also renews the session. */
  async #acquire(request, limits) {
    let session = new Session(this.#cluster, this.#ttl);
    // Only the first call gives up if no node is reachable. Once the cluster has responded, an outage doesn't end the wait.
    for (let outlastsOutages = false;; outlastsOutages = true) {
      try {
        const response = await session.lock(request, { ...limits, outlastsOutages });
        // A grant can arrive late, for example after this process was frozen. If at most a quarter of its lease is left, the
        // first renewal might not finish in time. Repeating the request then gets a fresh lease.
        const lease = new Lease(response);
        if (!response.isQueued && lease.remaining() > lease.safe / 4) return new Lock(request.lock, session, response);
      } catch (caught) {
        const isUnconfirmed = request.wait && caught instanceof LockTimeout && !outlastsOutages;
        const error = isUnconfirmed ? await this.#confirmBusy(request.lock, caught) : caught;
        await session.abandon();
        if (!(error instanceof LockLost)) throw error;
        // The LockLost may not be about this session: the caller can pass the signal of another lock, which was then lost or
        // unlocked. In that case the wait must end.
        limits.signal?.throwIfAborted();
        // The session ended before the caller got the lock, so it's safe to start again.
        session = new Session(this.#cluster, this.#ttl);
      }
    }
  }

  /**
   * Returns `timeout` if the lock is busy, and otherwise why the cluster didn't grant it. Callers take a LockTimeout to mean that
   * another client does the work. A wait can end before the first response, which takes a third of the TTL.
   */
  async #confirmBusy(name, timeout) {
    try {
      const { body } = await this.#cluster.call("get_lock", { lock: name }, { hedgeDelay: CONFIRM_MS / 4, timeout: CONFIRM_MS });
      const isBusy = body.lock.queue.length > 0 || body.lock.slots.some((slot) => slot.held || slot.lock_delay);
      return isBusy ? timeout : unreachable(`${name} is free, but no node answered the request before its timeout`);
    } catch (error) {
      return error;
    }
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
