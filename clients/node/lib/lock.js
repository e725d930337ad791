// Implements a held lock. Its session renews it. index.d.ts describes the public members.
//
// Only the caller refers to a `Lock`, and its state is in its acquisition. So the client notices a lock that nobody can unlock.

import { inspect } from "node:util";
import { clearTimeout, setTimeout } from "./clock.js";
import { CALL_TIMEOUT_MS } from "./cluster.js";
import { LockLost, unreachable } from "./errors.js";
import { unwatch, watch } from "./garbage.js";
import { GRANT } from "./hold.js";
import { outsideBlocks } from "./scope.js";

/** A release can wait behind another batch, so it has its own limit. */
const RELEASE_MS_MAX = CALL_TIMEOUT_MS + 2_000;

/** The timers and sockets of a session can come from the block of another lock. Listeners must not write with that one's token. */
class LockController extends AbortController {
  abort(reason) {
    outsideBlocks(() => super.abort(reason));
  }
}

export class Lock {
  /** These are own properties, so that copies and JSON have them. They are getters, because reading one keeps the lock. */
  static #token = Lock.#describeField("token");
  static #slot = Lock.#describeField("slot");

  #acquisition;
  /** The promise of the first call of `unlock`. */
  #unlocking;
  #isReleased = false;
  #grant;

  constructor(acquisition) {
    this.#acquisition = acquisition;
    this.name = acquisition.name;
    Object.defineProperty(this, "token", Lock.#token);
    Object.defineProperty(this, "slot", Lock.#slot);
  }

  /** Returns a lock that the client gives up if its caller drops it unused, as after a lost `Promise.race`. */
  static watched(acquisition) {
    const lock = new Lock(acquisition);
    watch(lock, acquisition);
    return lock;
  }

  static #describeField(field) {
    return {
      enumerable: true,
      configurable: true,
      get() {
        return this.#keep().grant[field];
      },
    };
  }

  /** This isn't an own property, so that logging the lock doesn't print the sequencer. */
  get sequencer() {
    return this.#keep().grant.sequencer;
  }

  get signal() {
    const controller = this.#keep().controller ??= new LockController();
    if (this.remaining === 0) controller.abort(this.#reason());
    return controller.signal;
  }

  get remaining() {
    return this.#acquisition.session.remaining(this.#acquisition);
  }

  check() {
    if (this.remaining === 0) throw this.#reason();
  }

  async unlock() {
    // This can run the signal's listeners, and they can unlock too.
    const isHeld = this.remaining > 0;
    if (this.#unlocking) return void (await this.#unlocking);
    // A lost lock isn't released: its last writes may still be on their way, and a release would skip the lock-delay.
    this.#unlocking = isHeld ? this.#release() : Promise.resolve(this.#reason());
    // The request is sent after this has run the signal's listeners, which tell the work to stop.
    this.#acquisition.controller?.abort(this.#reason());
    const error = await this.#unlocking;
    if (!isHeld) await this.#acquisition.session.poller.pauseReport;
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

  [GRANT]() {
    const acquisition = this.#keep();
    const { name, grant, session, isShared } = acquisition;
    return this.#grant ??= {
      name,
      token: grant.token,
      slot: grant.slot,
      sequencer: grant.sequencer,
      client: session.clientName ?? "",
      isShared,
      isAfterRelease: acquisition.isAfterRelease,
      cluster: () => session.cluster,
      check: () => this.check(),
      isReleased: () => this.#isReleased,
      lose: (reason) => session.loseStale(acquisition, reason),
    };
  }

  [inspect.custom](_depth, options) {
    const { name, grant } = this.#acquisition;
    return `Lock ${inspect({ name, token: grant.token, slot: grant.slot }, options)}`;
  }

  /** A program may keep only the token or the signal, and rely on the lock for as long as it runs. */
  #keep() {
    this.#acquisition.isKept = true;
    return this.#acquisition;
  }

  #reason() {
    return this.#acquisition.loss ?? new LockLost("UNLOCKED", `${this.name} was already unlocked`);
  }

  /** Resolves with an error, or with undefined after a success. */
  async #release() {
    const { session, finish, released } = this.#acquisition;
    const giveUp = () => finish(unreachable(`no node acknowledged the release of ${this.name} within ${CALL_TIMEOUT_MS} ms`));
    const timer = setTimeout(giveUp, RELEASE_MS_MAX);
    this.#isReleased = true;
    unwatch(this);
    session.release(this.#acquisition);
    const error = await released.finally(() => clearTimeout(timer));
    // The answer can be the first sign of a loss, and a lost hold must keep failing the scopes inside its own.
    if (error instanceof LockLost) this.#isReleased = false;
    return error;
  }
}
