// Implements the session, in which a client holds and waits for all its locks. docs/internals/batches.md has its rules.
// outbox.js sends the session's requests, and poller.js renews its lease and waits for later grants.

import { randomBytes } from "node:crypto";
import { steadyNow } from "./clock.js";
import { LockLost, lostLock, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { Outbox } from "./outbox.js";
import { Poller } from "./poller.js";

/** How long a busy client keeps an unused session. Other clients close it with their last release. */
export const LINGER_MS = 250;
/** The longest TTL of a session that lingers. If the program exits meanwhile, it stays for its TTL. */
export const LINGER_TTL_MAX_MS = 60_000;

export class Session {
  key = randomBytes(16).toString("hex");
  /** All that wait or hold, by number. */
  acquisitions = new Map();
  /** The acquisitions that are in a queue. */
  waiters = new Set();
  /** The held locks that have a `holdMax`. */
  limited = new Set();
  holds = 0;
  nextNumber = 1;
  /** False once a lock has passed its `holdMax`. A `close` could release that lock, and so skip its lock-delay. */
  mayClose = true;
  /** True once the session takes no more acquisitions, and is no longer renewed. Releases may still be under way. */
  isOver = false;
  /** The last error of a node since the last renewal. */
  failure;
  #lingers;
  /** When the last acquisition ended. */
  #usedAt = steadyNow();
  /** The grants that wait for a renewal, because too little of the lease is left. */
  #delayed = [];

  constructor({ cluster, ttl, clientName }, previous) {
    Object.assign(this, { cluster, ttl, clientName });
    this.#lingers = previous !== undefined && previous.#wasJustUsed() && ttl <= LINGER_TTL_MAX_MS;
    this.outbox = new Outbox(this);
    this.poller = new Poller(this);
  }

  get shouldEnd() {
    return this.acquisitions.size === 0 && !this.isOver && !(this.#lingers && this.#wasJustUsed());
  }

  add(acquisition) {
    acquisition.session = this;
    acquisition.number = this.nextNumber++;
    this.acquisitions.set(acquisition.number, acquisition);
    this.outbox.acquire(acquisition);
  }

  isActive(acquisition) {
    return this.acquisitions.has(acquisition.number);
  }

  /** Names the caller that has waited longest for a lock, or returns undefined if there is none. */
  waiter() {
    for (const acquisition of this.acquisitions.values()) if (!acquisition.isHeld) return acquisition.waiter;
    return undefined;
  }

  /** Returns how long the caller can rely on its lock without another renewal, or 0 if the lock isn't held. */
  remaining(acquisition) {
    const at = now();
    const lease = this.poller.check(at);
    this.loseIfOverdue(acquisition, at);
    return this.isActive(acquisition) && !acquisition.loss ? Math.min(lease, acquisition.untilDeadline(at)) : 0;
  }

  /** Ends a wait with the error `timeout`, as soon as the cluster has said that the lock is busy. */
  timeOut(acquisition, timeout) {
    acquisition.timeout = timeout;
    if (this.waiters.has(acquisition)) this.fail(acquisition, timeout);
  }

  /** Ends a wait to which no node has responded in time. */
  giveUp(acquisition) {
    this.fail(acquisition, this.failure ?? unreachable(`no node answered the request for ${acquisition.name} in time`));
  }

  /** Ends an acquisition that has no lock yet, and tells its caller why. */
  fail(acquisition, error) {
    if (!this.isActive(acquisition) || acquisition.isHeld) return;
    this.release(acquisition);
    acquisition.decide({ error });
  }

  /** Releases the lock of an acquisition, or cancels its request. */
  release(acquisition) {
    this.#remove(acquisition);
    this.outbox.release(acquisition);
  }

  /**
   * Ends a hold whose `Lock` is garbage. Work may still be running, so an expiry with its lock-delay is better than a release. But
   * only a whole session can expire.
   */
  forget(acquisition) {
    if (this.acquisitions.size === 1) this.abandon(lostLock("the program has dropped it"));
    else this.release(acquisition);
  }

  stop() {
    this.isOver = true;
    this.poller.stop();
  }

  /** Ends the session in this client. Its lost locks aren't released, so that they expire with their lock-delay. */
  abandon(reason) {
    this.stop();
    const all = [...this.acquisitions.values()];
    // The listener of one lock's signal may check or unlock another lock, so all must be lost before the first signal aborts.
    for (const acquisition of all) this.#end(acquisition, reason);
    for (const { controller, loss } of all) controller?.abort(loss);
    this.outbox.flush();
  }

  /** Ends an acquisition that the cluster no longer has, or won't keep. The caller of a wait starts again. */
  lose(acquisition, reason) {
    this.#end(acquisition, reason);
    acquisition.controller?.abort(acquisition.loss);
  }

  /** Reports all locks of a set as lost. The work may still use the remaining ones, so they stay held until `unlock`. */
  loseSet(acquisition, reason) {
    if (!this.isActive(acquisition) || this.loseIfOverdue(acquisition, now())) return;
    noteLoss(acquisition, reason);
    acquisition.controller?.abort(acquisition.loss);
  }

  /** Ends a hold whose token a fence has rejected. If the cluster still has it, the session's other locks must not keep it alive. */
  loseStale(acquisition, reason) {
    if (!this.isActive(acquisition)) return;
    if (acquisition.isSet) return this.loseSet(acquisition, reason);
    if (this.acquisitions.size === 1) return this.abandon(reason);
    this.lose(acquisition, reason);
    this.outbox.release(acquisition);
  }

  /** Returns whether the lock has just passed its `holdMax`. It isn't released: the nodes end the hold, with its lock-delay. */
  loseIfOverdue(acquisition, at) {
    if (acquisition.untilDeadline(at) > 0 || !this.limited.has(acquisition)) return false;
    this.mayClose = false;
    this.lose(acquisition, lostLock(`it has reached its holdMax of ${acquisition.holdMax} ms`));
    return true;
  }

  /** Takes the numbers of the grants whose previous holder has released the lock. */
  noteReleases(numbers) {
    for (const number of Array.isArray(numbers) ? numbers : []) {
      const acquisition = this.acquisitions.get(number);
      if (acquisition) acquisition.isAfterRelease = true;
    }
  }

  /** Applies what a response says about one acquisition: its wait, or all its grants. Responses can overtake each other. */
  update(states) {
    const [state] = states;
    const acquisition = this.acquisitions.get(state.number);
    // During a rotation of the cluster key, the nodes repeat each grant with a new sequencer.
    if (acquisition?.grant && state.token) acquisition.grants = states;
    if (!acquisition || acquisition.grant) return;
    acquisition.index = state.index;
    acquisition.isPatient = true;
    if (this.poller.loseIfGone(acquisition)) return;
    if (state.token) {
      acquisition.grants = states;
      this.waiters.delete(acquisition);
      this.poller.confirmSet(acquisition);
      if (acquisition.holdMax) this.outbox.start(acquisition);
      else this.offer(acquisition);
    } else if (acquisition.timeout) {
      this.fail(acquisition, acquisition.timeout);
    } else {
      this.waiters.add(acquisition);
      this.poller.awaitGrants();
    }
  }

  /** Lets `deliver` give this grant to its caller. */
  offer(acquisition) {
    this.#delayed.push(acquisition);
  }

  /**
   * Gives the granted locks to their callers. A grant can arrive late, for example after this process was frozen. If at most a
   * quarter of the lease is left, the next renewal might not finish in time, so the grant waits for it.
   */
  deliver() {
    if (this.#delayed.length === 0) return;
    const at = now();
    if (this.poller.check(at) <= (this.poller.lease?.safe ?? 0) / 4) return;
    for (const acquisition of this.#delayed.splice(0).filter((each) => this.isActive(each))) {
      if (acquisition.untilDeadline(at) > 0) this.#hold(acquisition);
      else this.fail(acquisition, lostLock("its holdMax has passed before the caller got it"));
    }
  }

  #hold(acquisition) {
    acquisition.isHeld = true;
    this.holds++;
    if (acquisition.holdMax) this.limited.add(acquisition);
    acquisition.decide({});
  }

  #end(acquisition, reason) {
    if (!acquisition.isHeld) return this.fail(acquisition, reason);
    this.#remove(acquisition);
    noteLoss(acquisition, reason);
  }

  #wasJustUsed() {
    return steadyNow() - this.#usedAt < LINGER_MS;
  }

  #remove(acquisition) {
    this.acquisitions.delete(acquisition.number);
    this.waiters.delete(acquisition);
    this.limited.delete(acquisition);
    if (acquisition.isHeld) this.holds--;
    this.#usedAt = steadyNow();
  }
}

/** Keeps the first reason, because a set can lose one lock and later the others. */
function noteLoss(acquisition, { code, detail, advice }) {
  const locks = acquisition.names.map((name, position) => `${name} (token ${acquisition.grants[position].token})`);
  acquisition.loss ??= new LockLost(code, `lost ${locks.join(", ")}: ${detail}`, advice);
}
