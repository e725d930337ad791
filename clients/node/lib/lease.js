// Computes the local lease. All times are milliseconds.

import { performance } from "node:perf_hooks";

/** Reads two clocks. The steady clock can stop during a suspend, and the wall clock can be set back. */
export function now() {
  return { steady: performance.now(), wall: Date.now() };
}

/** A lease counts from the sending of the request, because the response may have been delayed. */
export class Lease {
  constructor({ sent, body }) {
    this.sent = sent;
    this.safe = body.safe_ms ?? 0;
    // The first lease of a session can be much shorter than its TTL.
    this.renew = Math.min(body.renew_ms, this.safe / 2);
  }

  remaining(at = now()) {
    return Math.max(0, this.safe - this.#elapsed(at));
  }

  untilRenewal(at = now()) {
    return this.renew - this.#elapsed(at);
  }

  /** Returns the lease that ends later. */
  extended(next, at = now()) {
    return next.remaining(at) > this.remaining(at) ? next : this;
  }

  #elapsed(at) {
    return Math.max(at.steady - this.sent.steady, at.wall - this.sent.wall);
  }
}
