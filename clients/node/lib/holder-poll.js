// @ts-check
// Serves all observers of a client with one long poll. docs/internals/batches.md has the rules, which all HTTP clients share.

import { RETRY_MS } from "./backlog.js";
import { nextTurn, sleep } from "./clock.js";
import { pollHedgeDelay, pollWait, renewHedgeDelay } from "./cluster.js";
import { copyOf, errorOf, PalisadeError } from "./errors.js";

/** @import { Observer } from "./observer.js" */
/** @import { Bodies, Cluster } from "./types.d.ts" */

/** The cluster's limit for one call. */
export const OBSERVED_LOCKS_MAX = 1_000;

export class HolderPoll {
  #cluster;
  #ttl;
  /** @type {Set<Observer>} */
  #observers = new Set();
  #isRunning = false;
  /** The highest `index` of a response since the first of the current observers was added. */
  #after = 0;
  /**
   * The latest call. `waits` is false if the node answers it at once.
   * @type {{ controller: AbortController, waits: boolean } | undefined}
   */
  #call;

  /** @param {Cluster} cluster @param {number} ttl */
  constructor(cluster, ttl) {
    this.#cluster = cluster;
    this.#ttl = ttl;
  }

  /** @param {Observer} observer */
  add(observer) {
    if (this.#observers.size >= OBSERVED_LOCKS_MAX && locksOf([...this.#observers, observer]).length > OBSERVED_LOCKS_MAX) {
      const detail = `cannot observe ${observer.name}, because this client already observes ${OBSERVED_LOCKS_MAX} locks`;
      return observer.end({ error: new PalisadeError("LIMIT_REACHED", detail, "Stop other observers, or use a second client.") });
    }
    this.#observers.add(observer);
    // If every call were abandoned, a steady stream of new observers would prevent all responses.
    if (this.#call?.waits) this.#call.controller.abort();
    if (!this.#isRunning) this.#run();
  }

  /** @param {Observer} observer */
  remove(observer) {
    if (!this.#observers.delete(observer) || this.#observers.size > 0) return;
    this.#call?.controller.abort();
    this.#after = 0;
  }

  async #run() {
    this.#isRunning = true;
    // Observers that start together share their first call.
    await nextTurn();
    while (this.#observers.size > 0) await this.#poll([...this.#observers]);
    this.#call = undefined;
    this.#isRunning = false;
  }

  /** Makes one call. Observers that are added meanwhile need a later state, so they ignore it. @param {Observer[]} observers */
  async #poll(observers) {
    const newcomers = observers.filter(({ version }) => version === undefined);
    const controller = new AbortController();
    this.#call = { controller, waits: newcomers.length === 0 };
    const request = { locks: locksOf([...newcomers, ...observers]), after: this.#after, wait_ms: pollWait(this.#ttl) };
    const { body, error } = await this.#cluster.call("observe_holders", JSON.stringify(request), {
      hedgeDelay: this.#call.waits ? pollHedgeDelay(this.#ttl) : renewHedgeDelay(this.#ttl),
      wait: this.#call.waits ? request.wait_ms : 0,
      signal: controller.signal,
      outlastsOutages: true,
      isPoll: true,
      isWanted: () => [...this.#observers].some(({ isAwaited }) => isAwaited),
      waiter: () => `the observer of ${[...this.#observers][0]?.name}`,
    });
    if (controller.signal.aborted) return;
    if (!body) { for (const observer of newcomers.length > 0 ? newcomers : observers) observer.end({ error: copyOf(error) }); }
    else if (body.index >= this.#after) this.#deliver(observers, body);
    else await sleep(RETRY_MS, { keepsAlive: false });
  }

  /** @param {Observer[]} observers @param {Bodies["observe_holders"]} body */
  #deliver(observers, { index, changed, failed }) {
    this.#after = index;
    const changes = new Map(changed.map((change) => [change.lock, change]));
    const failures = new Map(failed?.map((failure) => [failure.lock, failure]));
    for (const observer of observers) {
      const change = changes.get(observer.name);
      const failure = failures.get(observer.name);
      if (change) observer.update(change.version, change.holder);
      if (failure) observer.end({ error: errorOf(failure) });
    }
  }
}

/** Lists each lock once, with the version of its first observer. @param {Observer[]} observers */
function locksOf(observers) {
  const locks = new Map();
  for (const { name, version } of observers) if (!locks.has(name)) locks.set(name, { lock: name, version });
  return [...locks.values()];
}
