// @ts-check
// Sends the requests of a session. One batch is under way at a time, and the next one collects meanwhile.
// backlog.js chooses the requests of each batch, and decide.js says what happens to them afterwards.

import { Backlog, RETRY_MS, sizeOf } from "./backlog.js";
import { clearTimeout, nextTurn, setTimeout, sleep, steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS, renewHedgeDelay } from "./cluster.js";
import { decide, isStuck } from "./decide.js";
import { errorOf, LockLost, lostLock } from "./errors.js";
import { Lease, now } from "./lease.js";

/** @import { Added, WithGrant } from "./acquisition.js" */
/** @import { Batch } from "./backlog.js" */
/** @import { Kind, Outcome } from "./decide.js" */
/** @import { PalisadeError } from "./errors.js" */
/** @import { Failure, Granted, Session, Success } from "./types.d.ts" */
/** @typedef {(number?: number) => Outcome} OutcomeOf */

/** @type {Outcome} */
const SUCCESS = { scope: "request", status: 200, title: "" };

/** How long a request that no caller waits for, such as the cancellation of a wait, can delay the exit of the process. */
const EXIT_DELAY_MS = 1_000;

export class Outbox {
  #session;
  #backlog = new Backlog();
  #isSending = false;
  /** True from the end of the session until a batch has carried its `close`. */
  #mustClose = false;
  /**
   * Keeps the process alive for a moment after each new request, while batches are under way.
   * @type {ReturnType<typeof setTimeout> | undefined}
   */
  #exitDelay;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /** @param {Added} acquisition */
  acquire(acquisition) {
    this.#backlog.acquires.push(acquisition);
    this.#exitDelay?.refresh();
    this.flush();
  }

  /** Starts the nodes' timer for `holdMax`. @param {WithGrant} acquisition */
  start(acquisition) {
    this.#backlog.starts.push(acquisition);
    this.flush();
  }

  /** @param {Added} acquisition */
  release(acquisition) {
    if (acquisition.wasSent) this.#backlog.releases.push(acquisition);
    else acquisition.finish();
    this.#exitDelay?.refresh();
    this.flush();
  }

  /** Starts to send if there is something to do. */
  flush() {
    if (!this.#isSending && (!this.#backlog.isEmpty || this.#session.shouldEnd)) this.#send();
  }

  async #send() {
    this.#isSending = true;
    this.#exitDelay = setTimeout(() => {}, EXIT_DELAY_MS);
    do {
      // The callers that the last response has woken may have their next requests ready.
      await nextTurn();
    } while (await this.#sendBatch());
    this.#isSending = false;
    clearTimeout(this.#exitDelay);
    this.#exitDelay = undefined;
    // A session that has ended meanwhile has no timer that would do this.
    if (this.#session.isOver) this.flush();
  }

  /** Returns false if there was nothing to send. */
  async #sendBatch() {
    const session = this.#session;
    const batch = this.#backlog.take({ isLast: session.isOver || session.shouldEnd });
    if (session.shouldEnd && this.#backlog.releases.length === 0) {
      session.stop();
      this.#mustClose = session.mayClose;
    }
    const close = this.#mustClose && this.#backlog.releases.length === 0;
    if (sizeOf(batch) === 0 && !close) return false;
    /** @param {PalisadeError} error */
    const onFailure = (error) => (session.failure = error);
    const isWanted = () =>
      session.acquisitions.size > 0 || this.#backlog.hasUnlock || batch.releases.some(({ isHeld }) => isHeld);
    const waiter = () => session.waiter();
    const limits = { hedgeDelay: renewHedgeDelay(session.ttl), timeout: CALL_TIMEOUT_MS, onFailure, isWanted, waiter };
    const result = await session.cluster.call("batch", this.#write(batch, close), limits);
    const outcomeOf = result.error ? this.#readFailure(batch, result) : this.#readResponse(result);
    if (result.error && sizeOf(batch) > 0 && decide("release", outcomeOf()) === "split") {
      this.#backlog.split(batch);
      return true;
    }
    if (close) this.#mustClose = false;
    if (this.#settle(batch, outcomeOf)) await sleep(RETRY_MS, { keepsAlive: false });
    return true;
  }

  /** @param {Batch} batch @param {boolean} close */
  #write({ acquires, starts, releases }, close) {
    const { key, ttl, clientName, isOver, poller, nextNumber } = this.#session;
    for (const acquisition of acquires) acquisition.wasSent = true;
    for (const acquisition of starts) acquisition.startedAt ??= now();
    /** @param {Added} acquisition */
    const isUnanswered = ({ index }) => index === 0;
    const firstIncomplete = acquires.find(isUnanswered) ?? this.#backlog.acquires.find(isUnanswered);
    const fields = {
      key,
      close,
      release: releases.map(({ number, releaseToken }) => ({ number, token: releaseToken })),
      start: starts.map(({ number, grant }) => ({ number, token: grant.token })),
      first_incomplete: firstIncomplete?.number ?? nextNumber,
      ...(!poller.lease && !isOver && { ttl_ms: ttl, client: clientName }),
    };
    const items = acquires.map(({ number, fields }) => `{"number":${number},${fields}`);
    return `{"acquire":[${items}],${JSON.stringify(fields).slice(1)}`;
  }

  /**
   * Applies the grants and the lease of a response. Returns a function that gives the outcome for the number of a request.
   * @param {Success<"batch">} response @returns {OutcomeOf}
   */
  #readResponse(response) {
    const session = this.#session;
    const { granted, queued = [], failed = [], after_release, safe_ms } = response.body;
    if (safe_ms) session.poller.extend(new Lease(response));
    session.noteReleases(after_release);
    for (const grants of groupByRequest(granted)) session.update(grants);
    for (const wait of queued) session.update([wait]);
    /** @type {Map<number | undefined, Outcome>} */
    const failures = new Map();
    for (const failure of failed) {
      failures.set(failure.number, { scope: "request", status: failure.status, title: failure.title, error: errorOf(failure) });
    }
    return (number) => failures.get(number) ?? SUCCESS;
  }

  /** Does the same for a call that has failed as a whole. @param {Batch} batch @param {Failure} failure @returns {OutcomeOf} */
  #readFailure(batch, { error, status = 0, hasTimedOut }) {
    if (error instanceof LockLost) this.#session.abandon(error);
    /** @type {Outcome} */
    const outcome = { scope: "call", status, title: error.code, error, hasTimedOut, isAlone: sizeOf(batch) === 1 };
    return () => outcome;
  }

  /**
   * Carries out the decision for each request. Returns whether the next batch must wait.
   * @param {Batch} batch @param {OutcomeOf} outcomeOf
   */
  #settle({ acquires, starts, releases }, outcomeOf) {
    const repeated = {
      acquires: acquires.filter((each) => this.#settleAcquire(each, each.kind, outcomeOf(each.number))),
      starts: starts.filter((each) => this.#settleStart(each, outcomeOf(each.number))),
      releases: releases.filter((each) => this.#settleRelease(each, outcomeOf(each.number))),
    };
    this.#backlog.repeat(repeated);
    this.#session.deliver();
    return repeated.acquires.length + repeated.starts.length > 0;
  }

  /**
   * Returns whether the request must be repeated. So do the next two methods.
   * @param {Added} acquisition @param {Kind} kind @param {Outcome} outcome
   */
  #settleAcquire(acquisition, kind, outcome) {
    const action = decide(kind, outcome);
    // The error of a restart is a LockLost, after which the caller acquires again.
    if (action === "fail" || action === "restart") this.#session.fail(acquisition, outcome.error);
    if (action === "restart" && acquisition.isSet && acquisition.isHeld) this.#session.loseSet(acquisition, outcome.error);
    if (action !== "repeat") return false;
    if (outcome.scope === "call") acquisition.isPatient = true;
    // Each call can end just before it would warn by itself.
    if (outcome.scope === "call" && outcome.error) this.#session.cluster.outage.warn(this.#session.waiter(), outcome.error);
    this.#session.failure = outcome.error;
    return true;
  }

  /** @param {Added} acquisition @param {Outcome} outcome */
  #settleStart(acquisition, outcome) {
    if (outcome === SUCCESS) this.#session.offer(acquisition);
    return this.#settleAcquire(acquisition, "patient", outcome);
  }

  /** @param {Added} acquisition @param {Outcome} outcome */
  #settleRelease(acquisition, outcome) {
    const action = decide("release", outcome === SUCCESS ? outcome : this.#noteFailure(acquisition, outcome));
    if (action === "give up") this.#giveUp(acquisition, /** @type {PalisadeError} */ (outcome.error));
    if (action !== "repeat") acquisition.finish(action === "done" ? undefined : outcome.error);
    return action === "repeat" || action === "report";
  }

  /**
   * Returns the outcome of a failed release, with the flags that only releases need.
   * @param {Added} acquisition @param {Outcome} outcome @returns {Outcome}
   */
  #noteFailure(acquisition, outcome) {
    const { ttl, isOver, poller } = this.#session;
    acquisition.firstFailure ??= steadyNow();
    const times = { ttl, firstFailure: acquisition.firstFailure, renewalSent: poller.lease?.sent.steady ?? -Infinity };
    return { ...outcome, isSessionOver: isOver, isStuck: isStuck(times) };
  }

  /** @param {Added} acquisition @param {PalisadeError} error */
  #giveUp({ name }, { code, detail }) {
    this.#session.abandon(lostLock(`the client gave up its session, because it could not release ${name} (${code}: ${detail})`));
  }
}

/** A response lists the grants of one request consecutively. @param {Granted[]} granted */
function groupByRequest(granted) {
  /** @type {Granted[][]} */
  const groups = [];
  for (const grant of granted) {
    const last = groups.at(-1);
    if (last?.[0].number === grant.number) last.push(grant);
    else groups.push([grant]);
  }
  return groups;
}
