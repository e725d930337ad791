// Defines the state of one request for a lock, from the call of `lock` until the release. session.js changes it.

export class Acquisition {
  /** The session sets it. */
  number;
  wasSent = false;
  /** Is set once the caller's timeout has passed. It is the result if the cluster says that the lock is busy. */
  timeout;
  /** A log entry at which the acquisition waited or held. It is 0 until the cluster has responded. */
  index = 0;
  grant;
  /** True once the caller has the lock. `onLost` then gets the reason if it is lost. */
  isHeld = false;
  onLost;

  /** `isPatient` means that the request may be in the queue, or has been. An outage doesn't end its wait. */
  constructor(request, isPatient) {
    this.name = request.lock;
    this.waits = request.wait;
    this.isPatient = isPatient;
    /** The JSON of the request, without its number and its opening brace. */
    this.fields = JSON.stringify(request).slice(1);
    // The first resolves with `{ lock }` or `{ error }`, and the second with an error or undefined.
    this.decided = new Promise((resolve) => (this.decide = resolve));
    this.released = new Promise((resolve) => (this.finish = resolve));
  }
}
