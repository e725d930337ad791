// @ts-check
// Warns once per outage that a lock call or an observer is waiting. With wrong endpoints, it would otherwise wait in silence.

import process from "node:process";
import { setInterval, steadyNow } from "./clock.js";

/** @import { PalisadeError } from "./errors.js" */

/** How long the cluster must have been silent. */
export const OUTAGE_WARNING_MS = 3_000;
const CHECK_INTERVAL_MS = 250;

export class OutageWarning {
  #respondedAt = -Infinity;
  #hasWarned = false;

  noteResponse() {
    this.#respondedAt = steadyNow();
    this.#hasWarned = false;
  }

  /**
   * Watches a call whose response is due since this time of the steady clock. Returns an interval, which the call must clear.
   * @param {number} since @param {() => string | undefined} waiter @param {() => PalisadeError} explain
   */
  watch(since, waiter, explain) {
    const check = () => {
      const silence = steadyNow() - Math.max(since, this.#respondedAt);
      if (!this.#hasWarned && silence >= OUTAGE_WARNING_MS) this.warn(waiter(), explain());
    };
    return setInterval(check, CHECK_INTERVAL_MS).unref();
  }

  /**
   * `waiter` is a text such as "the job reports", if anybody waits.
   * @param {string | undefined} waiter @param {PalisadeError} error
   */
  warn(waiter, { code, detail }) {
    if (this.#hasWarned || !waiter) return;
    this.#hasWarned = true;
    process.emitWarning(`${waiter} is waiting for the cluster: ${detail}`, { type: "PalisadeWarning", code });
  }
}
