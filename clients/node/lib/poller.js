// @ts-check
// Renews the lease of a session, notices its end, and waits for later grants. Both use the call `poll`.

import { clearInterval, clearTimeout, setInterval, setTimeout } from "./clock.js";
import { pollHedgeDelay, pollWait, renewHedgeDelay } from "./cluster.js";
import { LockLost, lostLock } from "./errors.js";
import { between, describePause, Lease, now } from "./lease.js";

/** @import { Added } from "./acquisition.js" */
/** @import { Limits, Session, Success } from "./types.d.ts" */

/** The limits for reporting a pause. `unlock` waits for the report, because a stale holder usually exits next. */
export const PAUSE_REPORT = { hedgeDelay: 250, timeout: 1_000 };
/** The time between two checks of the lease. A later check shows that the process was paused. */
export const TICK_MS = 100;
/** The longest TTL that gets a standby connection. Longer leases leave enough time for a handshake. */
export const STANDBY_TTL_MAX_MS = 60_000;

export class Poller {
  /** It is undefined until the session is open. @type {Lease | undefined} */
  lease;
  #session;
  #stopped = new AbortController();
  /** This timer also keeps the process alive while the session is in use. */
  #ticks = setInterval(() => this.#tick(), TICK_MS);
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #nextDeadline;
  #isPolling = false;
  #isRenewing = false;
  /** The log entry up to which the session has all news. */
  #after = 0;
  /** The numbers that waited or held at the entry `index`. @type {{ index: number, numbers: Set<number> }} */
  #active = { index: 0, numbers: new Set() };
  /** When the lease was last checked. */
  #checked = now();
  /**
   * The longest pause of the process that no renewal has reported. Only a long one has a text.
   * @type {{ time: number, text?: string }}
   */
  #pause = { time: 0 };
  /** Only set if a pause has cost the session its locks. @type {Promise<unknown> | undefined} */
  pauseReport;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  stop() {
    clearInterval(this.#ticks);
    clearTimeout(this.#nextDeadline);
    this.#stopped.abort("the session is over");
  }

  /** @param {Lease} lease */
  extend(lease) {
    this.lease = this.lease?.extended(lease) ?? lease;
    this.#session.failure = undefined;
  }

  /**
   * Returns the rest of the local lease. If that has run out, all locks are lost. A session that only waits continues, because the
   * cluster keeps it through an outage.
   */
  check(at = now()) {
    const session = this.#session;
    const time = between(this.#checked, at) - TICK_MS;
    if (time > this.#pause.time) this.#pause = { time, text: describePause(this.#checked, at, session.ttl) };
    this.#checked = at;
    const remaining = this.lease?.remaining(at) ?? 0;
    if (remaining === 0 && session.holds > 0 && !session.isOver) {
      const detail = session.failure && !this.#pause.text
        ? `it wasn't renewed in time (${session.failure.code}: ${session.failure.detail})`
        : `it wasn't renewed in time, because ${this.#pause.text ?? "no node responded"}`;
      if (this.#pause.text) this.pauseReport = this.#reportPause();
      session.abandon(lostLock(detail));
    }
    return remaining;
  }

  /**
   * Returns whether the acquisition has ended without a request of this client. Only a break or `holdMax` ends a hold so.
   * @param {Added} acquisition
   */
  loseIfGone(acquisition) {
    const { index, number } = acquisition;
    if (index === 0 || index > this.#active.index || this.#active.numbers.has(number)) return false;
    if (this.#session.loseIfOverdue(acquisition, now())) return true;
    const advice = "Stop the work. Ask the admin before you acquire the lock again.";
    this.#session.lose(acquisition, new LockLost("LOCK_BROKEN", "an admin has broken the lock", advice));
    return true;
  }

  /** Checks a new grant of a set again if a poll with the news of a break has overtaken it. @param {Added} acquisition */
  confirmSet({ isSet, index, number }) {
    if (isSet && index <= this.#active.index) this.#fetchGrants(number);
  }

  /** Keeps one poll open while the session has waiters. */
  async awaitGrants() {
    if (this.#isPolling) return;
    const { ttl, waiters } = this.#session;
    for (this.#isPolling = true; waiters.size > 0;) {
      await this.#poll({ wait_ms: pollWait(ttl) }, { hedgeDelay: pollHedgeDelay(ttl), isPoll: true, wait: pollWait(ttl) });
    }
    this.#isPolling = false;
  }

  /** Tells the cluster about the pause that has cost the session's locks. With `wait_ms`, the poll renews nothing. */
  #reportPause() {
    const { cluster, key } = this.#session;
    const report = { key, wait_ms: 1, remaining_ms: 0, pause_ms: Math.round(this.#pause.time) };
    return cluster.call("poll", JSON.stringify(report), PAUSE_REPORT);
  }

  #tick() {
    const remaining = this.check();
    this.#checkDeadlines();
    if (!this.#isRenewing && this.lease && this.lease.untilRenewal() <= 0) this.#renew(remaining);
    this.#session.outbox.flush();
    // An unused session ends only after its last batch, which takes long if the nodes hang.
    if (this.#session.shouldEnd) this.#ticks.unref();
    else this.#ticks.ref();
  }

  /** The nodes end a hold soon after its `holdMax`, so the signal can't wait for the next tick. */
  #checkDeadlines() {
    const at = now();
    let nearest = Infinity;
    for (const acquisition of this.#session.limited) {
      if (!this.#session.loseIfOverdue(acquisition, at)) nearest = Math.min(nearest, acquisition.untilDeadline(at));
    }
    clearTimeout(this.#nextDeadline);
    if (nearest < TICK_MS) this.#nextDeadline = setTimeout(() => this.#checkDeadlines(), nearest);
  }

  /** @param {number} remaining */
  async #renew(remaining) {
    const [session, pause] = [this.#session, this.#pause];
    const report = { pause_ms: Math.round(pause.time), remaining_ms: Math.round(remaining) };
    /** @type {Limits} */
    const limits = { hedgeDelay: renewHedgeDelay(session.ttl), onFailure: (error) => (session.failure = error) };
    this.#isRenewing = true;
    const isRenewed = await this.#poll(report, { ...limits, grace: 2 * limits.hedgeDelay });
    if (isRenewed && this.#pause === pause) this.#pause = { time: 0 };
    if (isRenewed && session.ttl <= STANDBY_TTL_MAX_MS) session.cluster.keepStandby(this.#stopped.signal);
    this.#isRenewing = false;
  }

  /** Makes one call, applies its result, and returns whether it has succeeded. @param {object} fields @param {Limits} limits */
  async #poll(fields, limits) {
    const session = this.#session;
    const content = JSON.stringify({ key: session.key, after: this.#after, ...fields });
    const outcome = await session.cluster.call("poll", content, {
      ...limits,
      outlastsOutages: true,
      signal: this.#stopped.signal,
      isWanted: () => session.acquisitions.size > 0,
      waiter: () => session.waiter(),
    });
    // A response that arrives after the end of the local lease must not bring the locks back.
    this.check();
    if (session.isOver) return false;
    if (outcome.error instanceof LockLost) {
      session.abandon(outcome.error);
    } else if (outcome.error) {
      // The nodes refuse this client. Its holders keep their locks for the rest of the lease.
      for (const acquisition of session.acquisitions.values()) if (acquisition.index) session.fail(acquisition, outcome.error);
    } else {
      this.#apply(outcome);
    }
    return !outcome.error;
  }

  /** @param {Success<"poll">} response */
  #apply(response) {
    const [session, { index = 0, active, granted = [], also_granted = [], safe_ms }] = [this.#session, response.body];
    if (active && index > this.#active.index) {
      this.#active = { index, numbers: new Set(active.numbers) };
      for (const acquisition of session.acquisitions.values()) this.loseIfGone(acquisition);
    }
    session.noteReleases(response.body.after_release);
    for (const grant of granted) {
      // A poll has only one of a set's grants.
      if (session.acquisitions.get(grant.number)?.isSet) this.#fetchGrants(grant.number);
      else session.update([grant]);
    }
    for (const number of also_granted) this.#fetchGrants(number);
    // A set stays active if an admin breaks only some of its locks, but then its request fails.
    for (const { number, isSet, grant } of active ? session.acquisitions.values() : []) {
      if (isSet && grant) this.#fetchGrants(number);
    }
    this.#after = Math.max(this.#after, index);
    if (safe_ms) this.extend(new Lease(response));
    session.deliver();
  }

  /** Repeats an acquire request, unless it can bring nothing new. @param {number} number */
  #fetchGrants(number) {
    const acquisition = this.#session.acquisitions.get(number);
    if (acquisition && (acquisition.isSet || !acquisition.grant)) this.#session.outbox.acquire(acquisition);
  }
}
