// Computes the local lease. All times are milliseconds.

import { performance } from "node:perf_hooks";

/**
 * Reads two clocks. The steady (monotonic) clock can stop while the machine is suspended, and the wall clock can be set back.
 * Leases use the clock on which more time has passed, so neither event makes a lease last too long.
 */
export function now() {
  return { steady: performance.now(), wall: Date.now() };
}

/**
 * The local lease: the time for which this client may rely on its lock. It counts from when the request was sent, because the
 * response may have been delayed. It ends at `sent + safe`, and the next renewal is due at `sent + renew`.
 */
export class Lease {
  constructor({ sent, body }) {
    this.sent = sent;
    this.safe = body.safe_ms ?? 0;
    // Until its first renewal, the cluster keeps a session for at most a minute, even if the TTL is longer. That lease could end
    // before `renew_ms` has passed, so a renewal is due after half of the lease at the latest.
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
