// @ts-check
// Sends concurrent checks in batches. docs/internals/checks.md explains the rules, which all HTTP clients share.

import { clearTimeout, nextTurn, setTimeout, steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS, renewHedgeDelay } from "./cluster.js";
import { copyOf, UNAVAILABLE, unreachable } from "./errors.js";
import { onAbort } from "./signals.js";

/** @import { PalisadeError } from "./errors.js" */
/** @import { Bodies, Cluster } from "./types.d.ts" */
/** @typedef {Bodies["check_sequencer"]["result"]} Result */
/** @typedef {{ request: string, isDone: boolean, succeed: (result: Result) => void, fail: (error: unknown) => void }} Check */

/** Limits the requests in flight, and with them the connections. */
export const REQUESTS_MAX = 2;
/** A batch stays within a node's default limits. */
export const ITEMS_MAX = 256;
export const BYTES_MAX = 128 * 1024;

export class CheckQueue {
  #cluster;
  #hedgeDelay;
  /** The unsent checks, oldest first. Each belongs to a caller that is still waiting. @type {Set<Check>} */
  #waiting = new Set();
  #senders = 0;
  #callers = 0;
  /** Shrinks when a node or a proxy refuses a batch. */
  #itemsMax = ITEMS_MAX;
  /** Explains a timeout. It is undefined if nothing has failed since the last response. @type {PalisadeError | undefined} */
  #failure;
  #inFlight = new AbortController();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #abortTimer;

  /** @param {Cluster} cluster @param {number} ttl */
  constructor(cluster, ttl) {
    this.#cluster = cluster;
    this.#hedgeDelay = renewHedgeDelay(ttl);
  }

  /** @param {string} request @param {AbortSignal | undefined} signal @returns {Promise<Result>} */
  async check(request, signal) {
    if (signal?.aborted) throw signal.reason;
    const { check, outcome } = newCheck(request);
    const stopListening = signal && onAbort(signal, () => check.fail(signal.reason));
    const giveUp = () => check.fail(copyOf(this.#failure ?? unreachable("no node answered the check in time")));
    const timer = setTimeout(giveUp, CALL_TIMEOUT_MS);
    this.#add(check);
    try {
      return await outcome;
    } catch (error) {
      this.#waiting.delete(check);
      if (this.#callers === 1) this.#abortLater();
      throw error;
    } finally {
      check.isDone = true;
      this.#callers--;
      clearTimeout(timer);
      stopListening?.();
    }
  }

  /** @param {Check} check */
  #add(check) {
    clearTimeout(this.#abortTimer);
    this.#callers++;
    this.#waiting.add(check);
    if (this.#senders < REQUESTS_MAX) this.#sendAll();
  }

  /**
   * Requests outlive their callers for a moment. Otherwise, with timeouts below the hedge delay, the client would never leave a
   * frozen node. They don't keep the process alive meanwhile.
   */
  #abortLater() {
    this.#abortTimer = setTimeout(() => {
      this.#inFlight.abort(unreachable("no caller is waiting for this check"));
      this.#inFlight = new AbortController();
    }, 2 * this.#hedgeDelay).unref();
  }

  async #sendAll() {
    this.#senders++;
    while (this.#waiting.size > 0) {
      const batch = this.#take();
      await this.#send(batch).catch((error) => batch.forEach((check) => check.fail(error)));
      // Let the callers that just got their results join the next batch.
      if (batch.length > 1 && this.#itemsMax > 1) await nextTurn();
    }
    this.#senders--;
  }

  #take() {
    const batch = [];
    let bytes = 0;
    for (const check of this.#waiting) {
      if (batch.length >= this.#itemsMax || bytes >= BYTES_MAX) break;
      this.#waiting.delete(check);
      batch.push(check);
      bytes += check.request.length;
    }
    return batch;
  }

  /** @param {Check[]} batch */
  async #send(batch) {
    const requests = batch.map((check) => check.request).join(",");
    const limits = {
      hedgeDelay: this.#hedgeDelay,
      timeout: CALL_TIMEOUT_MS,
      signal: this.#inFlight.signal,
      onFailure: this.#note,
      isWanted: () => this.#callers > 0,
    };
    const began = steadyNow();
    const outcome = batch.length === 1
      ? await this.#cluster.call("check_sequencer", requests, limits)
      : await this.#cluster.call("check", `{"items":[${requests}]}`, limits);
    if (outcome.body) {
      this.#cluster.slowNode.record(steadyNow() - began, batch[0].isDone);
      this.#deliver(batch, "result" in outcome.body ? [outcome.body.result] : outcome.body.results);
    } else if (outcome.status && batch.length > 1) {
      this.#itemsMax = Math.floor(batch.length / 2);
      this.#waiting = new Set([...batch.filter((check) => !check.isDone), ...this.#waiting]);
    } else {
      batch.forEach((check) => check.fail(copyOf(outcome.error)));
    }
  }

  /** @param {Check[]} batch @param {Result[]} results */
  #deliver(batch, results) {
    if (results.length !== batch.length) {
      throw unreachable(`the response has ${results.length} results for ${batch.length} checks`);
    }
    this.#failure = undefined;
    this.#itemsMax = Math.min(this.#itemsMax + 1, ITEMS_MAX);
    batch.forEach((check, index) => check.succeed(results[index]));
  }

  /** Prefers a node's response to a network error. @param {PalisadeError} error */
  #note = (error) => {
    if (error.code !== UNAVAILABLE || !this.#failure || this.#failure.code === UNAVAILABLE) this.#failure = error;
  };
}

/** @param {string} request */
function newCheck(request) {
  const check = /** @type {Check} */ ({ request, isDone: false });
  /** @type {Promise<Result>} */
  const outcome = new Promise((resolve, reject) => {
    check.succeed = resolve;
    check.fail = reject;
  });
  return { check, outcome };
}
