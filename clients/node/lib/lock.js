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
  #position;
  #set;
  #grant;

  /** A lock of a `LockSet` gets its position in the request, and the set. */
  constructor(acquisition, position = 0, set) {
    this.#acquisition = acquisition;
    this.#position = position;
    this.#set = set;
    this.name = acquisition.names[position];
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
        return this.#keep().grants[this.#position][field];
      },
    };
  }

  /** This isn't an own property, so that logging the lock doesn't print the sequencer. */
  get sequencer() {
    return this.#keep().grants[this.#position].sequencer;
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
    const acquisition = this.#acquisition;
    if (acquisition.unlocking) return void (await acquisition.unlocking);
    // A lost lock isn't released: its last writes may still be on their way, and a release would skip the lock-delay. But a set
    // that has lost some of its locks is still active, and the others must be released.
    acquisition.unlocking = acquisition.session.isActive(acquisition) ? this.#release() : Promise.resolve(this.#reason());
    // The request is sent after this has run the signal's listeners, which tell the work to stop.
    acquisition.controller?.abort(this.#reason());
    const error = await acquisition.unlocking;
    if (!isHeld) await acquisition.session.poller.pauseReport;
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
    const { session } = acquisition;
    const grant = acquisition.grants[this.#position];
    return this.#grant ??= {
      name: acquisition.names[this.#position],
      token: grant.token,
      slot: grant.slot,
      sequencer: grant.sequencer,
      client: session.clientName ?? "",
      isShared: acquisition.modes[this.#position] === "shared",
      isAfterRelease: acquisition.isAfterRelease,
      cluster: () => session.cluster,
      check: () => this.check(),
      isReleased: () => acquisition.isReleased,
      lose: (reason) => session.loseStale(acquisition, reason),
    };
  }

  [inspect.custom](_depth, options) {
    const { token, slot } = this.#acquisition.grants[this.#position];
    return `Lock ${inspect({ name: this.name, token, slot }, options)}`;
  }

  /** A program may keep only the token or the signal, and rely on the lock for as long as it runs. */
  #keep() {
    this.#acquisition.isKept = true;
    return this.#acquisition;
  }

  #reason() {
    return this.#acquisition.loss ??
      new LockLost("UNLOCKED", `${this.#acquisition.name} ${this.#set ? "were" : "was"} already unlocked`);
  }

  /** Resolves with an error, or with undefined after a success. */
  async #release() {
    const { session, name, loss, finish, released } = this.#acquisition;
    const giveUp = () => finish(unreachable(`no node acknowledged the release of ${name} within ${CALL_TIMEOUT_MS} ms`));
    const timer = setTimeout(giveUp, RELEASE_MS_MAX);
    this.#acquisition.isReleased = !loss;
    unwatch(this.#set ?? this);
    session.release(this.#acquisition);
    const error = await released.finally(() => clearTimeout(timer));
    // The answer can be the first sign of a loss, and a lost hold must keep failing the scopes inside its own.
    if (error instanceof LockLost) this.#acquisition.isReleased = false;
    return loss ?? error;
  }
}
