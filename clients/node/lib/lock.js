// Renews a held lock, and notices its loss. index.d.ts describes the public members.

import { setTimeout as sleep } from "node:timers/promises";
import { LockLost } from "./errors.js";
import { describePause, Lease, now } from "./lease.js";

/**
 * The longest time between two checks of the local lease. Timers stop while the machine is suspended, so one long timer would
 * notice the end of the lease too late.
 */
const CLOCK_INTERVAL_MS = 1_000;
/** The pause after the cluster refused a renewal. */
const RETRY_MS = 250;

export class Lock {
  #session;
  #lease;
  #sequencer;
  /** Aborts when the lock is lost or unlocked. Its reason is a LockLost that says why the hold ended. */
  #held = new AbortController();
  /** The latest error of a renewal attempt, until a renewal succeeds. If the lease ends, the error message quotes it. */
  #failure;
  /** When the lease was last checked, and the last pause of the process since the last renewal. */
  #checked = now();
  #pause;
  /** The promise of the first call of `unlock`. */
  #unlocking;

  constructor(name, session, grant) {
    this.name = name;
    this.token = grant.body.token;
    this.slot = grant.body.slot;
    this.#sequencer = grant.body.sequencer;
    this.#session = session;
    this.#lease = new Lease(grant);
    this.#renew();
    this.#watchLease();
  }

  /** This is a getter, so that logging the lock doesn't print the sequencer. */
  get sequencer() {
    return this.#sequencer;
  }

  get signal() {
    // This aborts the signal if the lease has ended and the timer hasn't fired yet.
    this.#isHeld();
    return this.#held.signal;
  }

  get remaining() {
    return this.#isHeld() ? this.#lease.remaining() : 0;
  }

  check() {
    if (!this.#isHeld()) throw this.#held.signal.reason;
  }

  async unlock() {
    if (this.#unlocking) return void (await this.#unlocking.catch(() => {}));
    const wasHeld = this.#isHeld();
    // The promise delays the request until the abort below has run the signal's listeners, which tell the work to stop.
    // A lost lock isn't released: its last writes may still be on their way, and a release would skip the lock-delay.
    this.#unlocking = Promise.resolve().then(() => wasHeld && this.#session.unlock());
    this.#held.abort(new LockLost("UNLOCKED", `${this.name} was already unlocked`));
    await this.#unlocking;
    if (!wasHeld) throw this.#held.signal.reason;
  }

  /**
   * Unlocks, but throws only if the lock was lost. If just the release fails, the work was still done under the lock, and the
   * lock expires by itself.
   */
  async [Symbol.asyncDispose]() {
    try {
      await this.unlock();
    } catch (error) {
      if (error instanceof LockLost) throw error;
    }
  }

  /** Returns whether the lock is still held. If the local lease has run out, it aborts the signal first. */
  #isHeld() {
    if (this.#held.signal.aborted) return false;
    const at = now();
    this.#pause = describePause(this.#checked, at) ?? this.#pause;
    this.#checked = at;
    if (this.#lease.remaining(at) > 0) return true;
    const detail = this.#failure && !this.#pause
      ? `it wasn't renewed in time (${this.#failure.code}: ${this.#failure.detail})`
      : `it wasn't renewed in time, because ${this.#pause ?? "no node responded"}`;
    this.#lose({ code: "LOCK_LOST", detail, advice: "Stop the work, and acquire the lock again." });
    return false;
  }

  #lose({ code, detail, advice }) {
    this.#held.abort(new LockLost(code, `lost ${this.name} (token ${this.token}): ${detail}`, advice));
  }

  /** Aborts the signal when the local lease ends, even if a renewal is stuck. */
  async #watchLease() {
    while (this.#isHeld()) await this.#sleep(this.#lease.remaining());
  }

  async #renew() {
    while (this.#isHeld()) {
      const wait = this.#lease.untilRenewal();
      await (wait > 0 ? this.#sleep(wait) : this.#renewOnce());
    }
  }

  async #renewOnce() {
    try {
      const response = await this.#session.renew(this.#held.signal, (error) => (this.#failure = error));
      if (this.#isHeld()) this.#lease = this.#lease.extended(new Lease(response));
      this.#failure = this.#pause = undefined;
    } catch (error) {
      if (error instanceof LockLost) this.#lose(error);
      else await this.#sleep(RETRY_MS);
    }
  }

  /** Waits for `time` milliseconds, but at most for CLOCK_INTERVAL_MS. Returns early when the hold ends. */
  #sleep(time) {
    return sleep(Math.min(time, CLOCK_INTERVAL_MS), undefined, { signal: this.#held.signal }).catch(() => {});
  }
}
