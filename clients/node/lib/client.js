// Implements `connect` and the client, which waits for locks.
// index.d.ts describes the public members. cluster.js explains the limits of a call, such as `hedgeDelay`.

import { hostname } from "node:os";
import { basename } from "node:path";
import process from "node:process";
import { Acquisition, namesOf } from "./acquisition.js";
import {
  checkName,
  checkOptions,
  checkTime,
  checkWork,
  LOCK_OPTIONS,
  ONCE_OPTIONS,
  requestOf,
  requestOfAll,
} from "./arguments.js";
import { Calls, waitUntil } from "./calls.js";
import { CheckQueue } from "./check-queue.js";
import { checkSequencer } from "./check.js";
import { clearTimeout, setTimeout, steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS, Cluster } from "./cluster.js";
import { badArgument, LockLost, LockTimeout, unwrapLoss } from "./errors.js";
import { askClusterId } from "./hold.js";
import { HolderPoll } from "./holder-poll.js";
import { LockSet } from "./lock-set.js";
import { Lock } from "./lock.js";
import { observe } from "./observer.js";
import { Attempt, checkKey, labeled } from "./once.js";
import { PendingRuns } from "./pending-runs.js";
import { mayWaitForItself, runHolding, warnOfSelfWait } from "./self-wait.js";
import { Session } from "./session.js";
import { findSettings } from "./settings.js";
import { onAbort } from "./signals.js";

export const TTL_DEFAULT_MS = 10_000;
export const TTL_MIN_MS = 2_000;
export const TTL_MAX_MS = 86_400_000;
/**
 * After the timeout of a wait, the cluster has this long to confirm that the lock is busy. Timers fire late, so this is a little
 * less than the promised 2 s.
 */
export const CONFIRM_MS = 1_900;
/**
 * How long a failed lock call waits for the request that takes it out of the queue. Without this wait, the program might exit on
 * the error before that request is sent.
 */
export const CLEANUP_WAIT_MS = 500;

export function connect(options = {}) {
  checkOptions(options, ["context", "endpoints", "ttl", "clientName"]);
  const { ttl = TTL_DEFAULT_MS, clientName = defaultName() } = options;
  checkTime("ttl", ttl, { min: TTL_MIN_MS, max: TTL_MAX_MS });
  if (typeof (clientName ?? "") !== "string") throw badArgument("clientName must be a string");
  return new Client(findSettings(options), Math.round(ttl), clientName);
}

class Client {
  #cluster;
  #ttl;
  #name;
  #calls;
  #checks;
  #holderPoll;
  #pendingRuns;
  /** The latest session. */
  #session;

  constructor(settings, ttl, name) {
    this.#cluster = new Cluster(settings);
    this.#pendingRuns = new PendingRuns(settings.endpoints);
    this.#ttl = ttl;
    this.#name = name;
    this.#calls = new Calls(this.#cluster, ttl);
    this.#checks = new CheckQueue(this.#cluster, ttl);
    this.#holderPoll = new HolderPoll(this.#cluster, ttl);
  }

  async lock(name, options = {}) {
    return Lock.watched(await this.#acquire(requestOf(name, options, LOCK_OPTIONS), options));
  }

  async withLock(name, options = {}, work) {
    if (work === undefined) [options, work] = [{}, options];
    checkWork("withLock", work);
    // This lock isn't watched. Work that waits forever on purpose can become garbage, and must keep its lock.
    const acquisition = await this.#acquire(requestOf(name, options, LOCK_OPTIONS), options);
    return await runAndUnlock(acquisition, new Lock(acquisition), work);
  }

  async lockAll(names, options = {}) {
    return LockSet.watched(await this.#acquire(requestOfAll(names, options), options));
  }

  async withLocks(names, options = {}, work) {
    if (work === undefined) [options, work] = [{}, options];
    checkWork("withLocks", work);
    const acquisition = await this.#acquire(requestOfAll(names, options), options);
    return await runAndUnlock(acquisition, new LockSet(acquisition), work);
  }

  async once(name, key, options = {}, work) {
    if (work === undefined) [options, work] = [{}, options];
    checkWork("once", work);
    checkKey(key);
    const request = requestOf(name, options, ONCE_OPTIONS);
    request.metadata = labeled(request.metadata, key);
    const limits = { signal: options.signal, deadline: deadlineAfter(options.timeout) };
    if (this.#pendingRuns.has(name) && !await this.#pendingRuns.waitFor(name, { key, timeout: options.timeout })) return false;
    const acquisition = await this.#acquire(request, options, { isJob: true, isPatient: options.timeout > 0 });
    return await new Attempt(acquisition, this.#calls, key, this.#pendingRuns).run(work, limits);
  }

  async holder(name, options = {}) {
    checkOptions(options, ["signal"]);
    const limits = { signal: options.signal, deadline: steadyNow() + CALL_TIMEOUT_MS };
    const { lock } = await this.#calls.call("get_lock", { lock: name }, limits);
    const [holder] = lock.slots.flatMap((slot) => slot.held?.holders ?? []);
    return holder ? { token: holder.token, client: holder.client, metadata: holder.metadata } : null;
  }

  observe(name, options = {}) {
    checkName(name);
    checkOptions(options, ["signal"]);
    return observe(this.#holderPoll, name, options.signal);
  }

  async clusterId(options = {}) {
    checkOptions(options, ["signal"]);
    return await askClusterId(this.#calls, options.signal);
  }

  async check(sequencer, lock, options = {}) {
    return await checkSequencer(this.#calls, this.#checks, sequencer, lock, options);
  }

  /** Returns an acquisition that holds its lock. */
  async #acquire(request, { timeout = Infinity, signal }, { isJob = false, isPatient = false } = {}) {
    for (const name of namesOf(request)) if (this.#pendingRuns.has(name)) await this.#pendingRuns.waitFor(name, { timeout });
    if (signal?.aborted) throw signal.reason;
    const deadline = deadlineAfter(timeout);
    let session, acquisition, expired, timer;
    const cancel = () => session.fail(acquisition, signal.reason);
    const giveUp = () => session.giveUp(acquisition);
    // Callers take a LockTimeout to mean that another client does the work, so the cluster must have said that.
    const expire = () => {
      const verb = acquisition.isSet ? "weren't" : "wasn't";
      expired = new LockTimeout("WAIT_TIMED_OUT", `${acquisition.name} ${verb} granted within ${timeout} ms`);
      timer = setTimeout(giveUp, CONFIRM_MS);
      session.timeOut(acquisition, expired);
    };
    if (timeout !== Infinity) timer = timeout === 0 ? setTimeout(giveUp, CALL_TIMEOUT_MS) : setTimeout(expire, timeout);
    const stopListening = onAbort(signal, cancel);
    try {
      for (let isRepeated = false;; isRepeated = true) {
        // A scheduler doesn't repeat a tick, so a job with a timeout waits through an outage.
        acquisition = new Acquisition(request, isRepeated || isPatient);
        Object.assign(acquisition, { timeout: expired, isJob });
        session = this.#currentSession();
        session.add(acquisition);
        if (mayWaitForItself(acquisition)) await warnOfSelfWait(acquisition);
        const { error } = await acquisition.decided;
        if (acquisition.isHeld) return acquisition;
        // If the request or its session has ended before the grant, it's safe to start again. But the LockLost may be the
        // reason of the caller's signal, if that belongs to another lock.
        if (error instanceof LockLost && !signal?.aborted) continue;
        await waitUntil(Math.min(deadline, steadyNow() + CLEANUP_WAIT_MS), acquisition.released);
        throw signal?.aborted ? signal.reason : error;
      }
    } finally {
      clearTimeout(timer);
      stopListening();
    }
  }

  #currentSession() {
    if (!this.#session || this.#session.isOver) {
      this.#session = new Session({ cluster: this.#cluster, ttl: this.#ttl, clientName: this.#name }, this.#session);
    }
    return this.#session;
  }
}

/** Passes a `Lock` or a `LockSet` to the work, and returns the result after the release. */
async function runAndUnlock(acquisition, handle, work) {
  let result;
  try {
    result = await runHolding(acquisition, () => work(handle));
  } catch (error) {
    // The caller gets the error of the work, even if the release fails too.
    await handle.unlock().catch(() => {});
    throw unwrapLoss(error);
  }
  await handle[Symbol.asyncDispose]();
  return result;
}

/** Returns when a call with this timeout must have ended, on the steady clock. */
function deadlineAfter(timeout = Infinity) {
  if (timeout === Infinity) return Infinity;
  return steadyNow() + (timeout === 0 ? CALL_TIMEOUT_MS : timeout + CONFIRM_MS);
}

function defaultName() {
  return `${basename(process.argv[1] ?? "node").slice(0, 15)}@${hostname().slice(0, 50)}:${process.pid}`;
}
