// Implements a held lock. Its session renews it. index.d.ts describes the public members.

import { CALL_TIMEOUT_MS } from "./cluster.js";
import { LockLost, unreachable } from "./errors.js";

/** A release can wait behind another batch, so it has its own limit. */
const RELEASE_MS_MAX = CALL_TIMEOUT_MS + 2_000;

export class Lock {
  #session;
  #acquisition;
  /** Aborts when the lock is lost or unlocked. It exists only once somebody needs it. */
  #held;
  #loss;
  /** The promise of the first call of `unlock`. */
  #unlocking;

  constructor(session, acquisition) {
    this.name = acquisition.name;
    this.token = acquisition.grant.token;
    this.slot = acquisition.grant.slot;
    this.#session = session;
    this.#acquisition = acquisition;
    acquisition.onLost = (loss) => {
      this.#loss = loss;
      this.#held?.abort(loss);
    };
  }

  /** This is a getter, so that logging the lock doesn't print the sequencer. */
  get sequencer() {
    return this.#acquisition.grant.sequencer;
  }

  get signal() {
    this.#held ??= new AbortController();
    if (this.remaining === 0) this.#held.abort(this.#reason());
    return this.#held.signal;
  }

  get remaining() {
    const remaining = this.#session.poller.check();
    return this.#loss || this.#unlocking ? 0 : remaining;
  }

  check() {
    if (this.remaining === 0) throw this.#reason();
  }

  async unlock() {
    if (this.#unlocking) return void (await this.#unlocking);
    // A lost lock isn't released: its last writes may still be on their way, and a release would skip the lock-delay.
    this.#unlocking = this.remaining === 0 ? Promise.resolve(this.#reason()) : this.#release();
    // The request is sent after this has run the signal's listeners, which tell the work to stop.
    this.#held?.abort(this.#reason());
    const error = await this.#unlocking;
    if (error) throw error;
  }

  /**
   * Unlocks, but throws only if the lock was lost. If just the release fails, the work was still done under the lock.
   */
  async [Symbol.asyncDispose]() {
    try {
      await this.unlock();
    } catch (error) {
      if (error instanceof LockLost) throw error;
    }
  }

  #reason() {
    return this.#loss ?? new LockLost("UNLOCKED", `${this.name} was already unlocked`);
  }

  /** Resolves with an error, or with undefined after a success. */
  async #release() {
    const { finish, released } = this.#acquisition;
    const giveUp = () => finish(unreachable(`no node confirmed the release of ${this.name} within ${CALL_TIMEOUT_MS} ms`));
    const timer = setTimeout(giveUp, RELEASE_MS_MAX);
    this.#session.release(this.#acquisition);
    return await released.finally(() => clearTimeout(timer));
  }
}
