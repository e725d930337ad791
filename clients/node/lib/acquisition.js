// Defines the state of one request for a lock, from the call of `lock` until the release. session.js changes it.

import { between } from "./lease.js";

export class Acquisition {
  /** The session sets both. */
  session;
  number;
  wasSent = false;
  /** Is set once the caller's timeout has passed. It is the result if the cluster says that the lock is busy. */
  timeout;
  /** A log entry at which the acquisition waited or held. It is 0 until the cluster has responded. */
  index = 0;
  grant;
  /** When `start` was first sent. `holdMax` counts from then. */
  startedAt;
  /** True once the caller has the lock. */
  isHeld = false;
  /** True if the lock stays held even when its `Lock` is garbage. */
  isKept = false;
  /** The `LockLost` of a lock that the caller had. */
  loss;
  /** The controller of `Lock.signal`. It exists only once somebody needs it. */
  controller;
  /** When the release first failed, on the steady clock. */
  firstFailure;

  /** `isPatient` means that the request may be in the queue, or has been. An outage doesn't end its wait. */
  constructor(request, isPatient) {
    this.name = request.lock;
    this.waits = request.wait;
    this.isShared = request.mode === "shared";
    this.holdMax = request.hold_max_ms;
    this.isPatient = isPatient;
    /** The JSON of the request, without its number and its opening brace. */
    this.fields = JSON.stringify(request).slice(1);
    // The first resolves with `{}` or `{ error }`, and the second with an error or undefined.
    // Neither may refer to the `Lock`, which could then never become garbage.
    this.decided = new Promise((resolve) => (this.decide = resolve));
    this.released = new Promise((resolve) => (this.finish = resolve));
  }

  /** The column of its acquire request in the table of decisions. */
  get kind() {
    if (!this.waits) return "try";
    return this.isPatient ? "patient" : "wait";
  }

  /** Returns the rest of `holdMax` at this moment, or Infinity if there is no limit. */
  untilDeadline(at) {
    return this.startedAt ? Math.max(0, this.holdMax - between(this.startedAt, at)) : Infinity;
  }
}
