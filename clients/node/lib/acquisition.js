// @ts-check
// Defines the state of one request for locks, from the call of `lock` until the release. session.js changes it.

import { between } from "./lease.js";

/** @import { LockLost, LockTimeout, PalisadeError } from "./errors.js" */
/** @import { AcquireRequest, Granted, Moment, Session } from "./types.d.ts" */
/** @typedef {Acquisition & { session: Session, number: number }} Added An acquisition that belongs to a session. */
/** @typedef {Added & { grant: Granted }} WithGrant */

/** The part of `holdMax` that the client gives up, because its clock may be slower than that of the nodes. */
export const HOLD_MAX_DRIFT_PERCENT = 1;

export class Acquisition {
  /** The session sets both. @type {Session | undefined} */
  session;
  /** @type {number | undefined} */
  number;
  wasSent = false;
  /** True for a run of `once`. */
  isJob = false;
  /**
   * Is set once the caller's timeout has passed. It is the result if the cluster says that the lock is busy.
   * @type {LockTimeout | undefined}
   */
  timeout;
  /** A log entry at which the acquisition waited or held. It is 0 until the cluster has responded. */
  index = 0;
  /** One for each lock, in the order of `names`. It is empty until the grant. @type {Granted[]} */
  grants = [];
  /** When `start` was first sent. `holdMax` counts from then. @type {Moment | undefined} */
  startedAt;
  /** True once the caller has the lock. */
  isHeld = false;
  /** True if the lock stays held even when its `Lock` is garbage. */
  isKept = false;
  /** The `LockLost` of a lock that the caller had. @type {LockLost | undefined} */
  loss;
  /** The controller of `Lock.signal`. It exists only once somebody needs it. @type {AbortController | undefined} */
  controller;
  /** The promise of the first call of `unlock`. @type {Promise<unknown> | undefined} */
  unlocking;
  /** True if the caller has released the lock before any loss. */
  isReleased = false;
  /** When the release first failed, on the steady clock. @type {number | undefined} */
  firstFailure;

  /**
   * `isPatient` means that the request may be in the queue, or has been. An outage doesn't end its wait.
   * @param {AcquireRequest} request @param {boolean} isPatient
   */
  constructor(request, isPatient) {
    this.isSet = request.locks !== undefined;
    this.names = namesOf(request);
    this.modes = request.locks?.map(({ mode }) => mode) ?? [request.mode];
    this.waits = request.wait;
    this.isAfterRelease = false;
    this.holdMax = request.hold_max_ms;
    this.isPatient = isPatient;
    /** The JSON of the request, without its number and its opening brace. */
    this.fields = JSON.stringify(request).slice(1);
    // The first resolves with `{}` or `{ error }`, and the second with an error or undefined.
    // Neither may refer to the `Lock`, which could then never become garbage.
    /** @type {Promise<{ error?: unknown }>} */
    this.decided = new Promise((resolve) => (this.decide = resolve));
    /** @type {Promise<PalisadeError | void>} */
    this.released = new Promise((resolve) => (this.finish = resolve));
  }

  /** Lists the locks for a message. */
  get name() {
    return this.names.join(", ");
  }

  /** The grant of the first lock. @returns {Granted | undefined} */
  get grant() {
    return this.grants[0];
  }

  /** The token that ends the acquisition. 0 cancels it in any state, which is also needed if its locks have different tokens. */
  get releaseToken() {
    return this.isHeld && this.grants.every(({ token }) => token === this.grants[0].token) ? this.grants[0].token : 0;
  }

  /** The column of its acquire request in the table of decisions. */
  get kind() {
    // A set repeats its request to find out whether it still has all its locks, and must get an answer.
    if (this.grant) return "patient";
    if (!this.waits) return "try";
    return this.isPatient ? "patient" : "wait";
  }

  /** Names the caller in a warning. */
  get waiter() {
    return `${this.isJob ? "the job" : "the request for"} ${this.name}`;
  }

  /** Returns the rest of `holdMax` at this moment, or Infinity if there is no limit. @param {Moment} at */
  untilDeadline(at) {
    if (!this.startedAt || !this.holdMax) return Infinity;
    return Math.max(0, this.holdMax * (1 - HOLD_MAX_DRIFT_PERCENT / 100) - between(this.startedAt, at));
  }
}

/** @param {AcquireRequest} request */
export function namesOf({ lock, locks }) {
  return locks?.map((each) => each.lock) ?? [/** @type {string} */ (lock)];
}
