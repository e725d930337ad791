// Sends the acquire and release requests of a session. One batch is under way at a time, and the next one collects meanwhile.

import { Buffer } from "node:buffer";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { CALL_TIMEOUT_MS, renewHedgeDelay } from "./cluster.js";
import { errorOf, LockLost, UNAVAILABLE } from "./errors.js";
import { Lease } from "./lease.js";

/** These keep a batch within the limits of a node. */
const ACQUIRES_MAX = 256;
const RELEASES_MAX = 512;
const BATCH_BYTES_MAX = 128 << 10;
/** The time between a failure and the next batch. */
const RETRY_MS = 50;

export class Outbox {
  #session;
  #acquires = [];
  #releases = [];
  #isSending = false;
  /** The number of acquire requests that are sent one at a time, because one of them made a batch invalid. */
  #suspects = 0;

  constructor(session) {
    this.#session = session;
  }

  acquire(acquisition) {
    this.#acquires.push(acquisition);
    this.flush();
  }

  release(acquisition) {
    if (acquisition.wasSent) this.#releases.push(acquisition);
    else acquisition.finish();
    this.flush();
  }

  /** Starts to send if there is something to do. */
  flush() {
    if (!this.#isSending && (this.#acquires.length + this.#releases.length > 0 || this.#session.shouldClose)) this.#send();
  }

  async #send() {
    const session = this.#session;
    const onFailure = (error) => (session.failure = error);
    const limits = { hedgeDelay: renewHedgeDelay(session.ttl), timeout: CALL_TIMEOUT_MS, onFailure };
    for (this.#isSending = true;;) {
      // The callers that the last response has woken may have their next requests ready.
      await nextTurn();
      const batch = { acquires: this.#takeAcquires(), releases: this.#releases.splice(0, RELEASES_MAX) };
      const closes = this.#releases.length === 0 && session.shouldClose;
      if (closes) session.stop();
      else if (batch.acquires.length + batch.releases.length === 0) break;
      const outcome = await session.cluster.call("batch", this.#write(batch, closes), limits);
      const { acquires = [], releases = [] } = outcome.error ? this.#fail(batch, outcome) : this.#apply(batch, outcome);
      this.#acquires.unshift(...acquires);
      this.#releases.unshift(...releases);
      if (acquires.length + releases.length > 0 && this.#suspects === 0) await sleep(RETRY_MS);
    }
    this.#isSending = false;
  }

  #takeAcquires() {
    const [taken, count] = [[], this.#suspects > 0 ? 1 : ACQUIRES_MAX];
    let seen = 0;
    for (let bytes = 0; seen < this.#acquires.length && taken.length < count && bytes < BATCH_BYTES_MAX; seen++) {
      const acquisition = this.#acquires[seen];
      if (!this.#session.isActive(acquisition)) continue;
      acquisition.wasSent = true;
      bytes += Buffer.byteLength(acquisition.fields);
      taken.push(acquisition);
    }
    this.#acquires.splice(0, seen);
    this.#suspects = Math.max(0, this.#suspects - 1);
    return taken;
  }

  #write({ acquires, releases }, close) {
    const { key, ttl, clientName, isOver, poller } = this.#session;
    const fields = {
      key,
      close,
      release: releases.map(({ number, isHeld, grant }) => ({ number, token: isHeld ? grant.token : 0 })),
      first_incomplete: acquires.find(({ index }) => index === 0)?.number,
      ...(!poller.lease && !isOver && { ttl_ms: ttl, client: clientName }),
    };
    const items = acquires.map(({ number, fields }) => `{"number":${number},${fields}`);
    return `{"acquire":[${items}],${JSON.stringify(fields).slice(1)}`;
  }

  /** Handles a response, and returns the requests that must be sent again. */
  #apply({ acquires, releases }, response) {
    const [session, { granted = [], queued = [], failed = [], safe_ms }] = [this.#session, response.body];
    if (safe_ms) session.poller.extend(new Lease(response));
    for (const state of [...granted, ...queued]) session.update(state);
    session.deliver();
    const failures = new Map(failed.map((failure) => [failure.number, failure]));
    const retry = { acquires: [], releases: [] };
    for (const acquisition of acquires.filter(({ number }) => failures.has(number))) {
      const failure = failures.get(acquisition.number);
      if (failure.status === 429) {
        session.failure = errorOf(failure);
        retry.acquires.push(acquisition);
      } else {
        session.fail(acquisition, errorOf(failure));
      }
    }
    for (const acquisition of releases) {
      const error = failures.has(acquisition.number) && errorOf(failures.get(acquisition.number));
      if (error instanceof LockLost) acquisition.finish(error);
      else if (!error || session.isOver) acquisition.finish();
      else retry.releases.push(acquisition);
    }
    return retry;
  }

  /** Handles the failure of a whole call, and returns the requests that must be sent again. */
  #fail({ acquires, releases }, { error, status, hasTimedOut }) {
    const session = this.#session;
    if (error instanceof LockLost) {
      session.abandon(error);
      // The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
      const isHarmless = error.code === "SESSION_EXPIRED" || error.code === "SESSION_CLOSED";
      for (const acquisition of releases) acquisition.finish(isHarmless ? undefined : error);
      return {};
    }
    const isInvalid = status === 400 || status === 413;
    if (isInvalid && acquires.length > 1) {
      this.#suspects = acquires.length;
      return { acquires, releases };
    }
    const retried = [];
    for (const acquisition of acquires) {
      if (acquisition.waits && (hasTimedOut || (acquisition.isPatient && error.code === UNAVAILABLE))) {
        acquisition.isPatient = true;
        retried.push(acquisition);
      } else {
        session.fail(acquisition, error);
      }
    }
    if (!isInvalid || acquires.length === 0) releases.forEach((acquisition) => acquisition.finish(error));
    // A session that is still renewed would keep these locks forever.
    return { acquires: retried, releases: session.isOver ? [] : releases };
  }
}
