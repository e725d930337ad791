// Computes the local lease. All times are milliseconds.

import { uptime } from "node:os";
import process from "node:process";
import { steadyNow, wallNow } from "./clock.js";

/** A larger difference between the progress of the wall clock and of the steady clock is a step or a suspension. */
const JUMP_MS = 100;
/** The wall clock minus the steady clock, and the boot clock minus the wall clock, at the last such jump. */
let wallAhead = -Infinity;
let bootAhead = 0;

/**
 * Reads two clocks. The steady (monotonic) clock can stop while the machine is suspended. The overall clock continues: it is the
 * boot clock on Linux, and elsewhere the wall clock, which can be set back. Leases use the clock on which more time has passed,
 * so neither event makes a lease last too long.
 */
export function now() {
  const [steady, wall] = [steadyNow(), wallNow()];
  // Reading the boot clock opens a file. Between two jumps, the wall clock keeps pace with it.
  if (process.platform === "linux" && Math.abs(wall - steady - wallAhead) > JUMP_MS) {
    wallAhead = wall - steady;
    bootAhead = measureBootAhead(() => [wallNow(), uptime() * 1_000, wallNow()], bootAhead);
  }
  return { steady, overall: wall + bootAhead };
}

/**
 * Returns the boot clock minus the wall clock. `read` returns the times of the wall clock, the boot clock and the wall clock again.
 * Without a good reading, it returns `previous`. The jump then counts as a suspension, which is the safe side.
 */
export function measureBootAhead(read, previous) {
  try {
    for (let tries = 0; tries < 3; tries++) {
      const [before, boot, after] = read();
      // A pause between the readings would make the overall clock run ahead.
      if (Math.abs(after - before) <= JUMP_MS) return boot - before;
    }
  } catch {
    // The process may have run out of files.
  }
  return previous;
}

export function between(before, after) {
  return Math.max(after.steady - before.steady, after.overall - before.overall);
}

/** Explains the time between two checks of a lease. Returns undefined if the program was running. */
export function describePause(before, after, ttl) {
  const gap = between(before, after);
  if (gap < ttl / 4) return undefined;
  return after.steady - before.steady > gap / 2
    ? `this process was paused for about ${(gap / 1_000).toFixed(1)} s, or its event loop was blocked; the TTL is ${
      ttl / 1_000
    } s`
    : `the machine was suspended for about ${Math.round(gap / 1_000)} s, or its clock was set ahead`;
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
    return between(this.sent, at);
  }
}
