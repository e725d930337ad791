// @ts-check
// Makes the calls that aren't part of a batch, such as `get_lock`. They take turns, so that they need only a few connections.

import { clearTimeout, setTimeout, steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS, renewHedgeDelay } from "./cluster.js";
import { unreachable } from "./errors.js";
import { onAbort } from "./signals.js";

/** @import { Bodies, Cluster } from "./types.d.ts" */
/** @typedef {{ signal?: AbortSignal, deadline?: number, outlastsOutages?: boolean, timeoutMax?: number }} CallLimits */

export const OPEN_MAX = 2;

export class Calls {
  #cluster;
  #hedgeDelay;
  #open = 0;
  /** For each call that waits for its turn, the function that starts it. The oldest comes first. @type {Set<() => void>} */
  #waiting = new Set();

  /** @param {Cluster} cluster @param {number} ttl */
  constructor(cluster, ttl) {
    this.#cluster = cluster;
    this.#hedgeDelay = renewHedgeDelay(ttl);
  }

  /**
   * Returns the body of the response. `deadline` is a time of the steady clock. `Cluster.call` explains the other limits.
   * @template {keyof Bodies} Operation @param {Operation} operation @param {object} fields @param {CallLimits} limits
   */
  async call(operation, fields, { signal, deadline = Infinity, outlastsOutages, timeoutMax = CALL_TIMEOUT_MS }) {
    const content = JSON.stringify(fields);
    if (signal?.aborted) throw signal.reason;
    if (this.#open < OPEN_MAX) this.#open++;
    else await this.#awaitTurn(signal, deadline);
    try {
      const timeout = Math.max(1, Math.min(timeoutMax, deadline - steadyNow()));
      const limits = { hedgeDelay: this.#hedgeDelay, timeout, signal, outlastsOutages };
      const { body, error } = await this.#cluster.call(operation, content, limits);
      if (!body) throw error;
      return body;
    } finally {
      const [startNext] = this.#waiting;
      if (startNext) startNext();
      else this.#open--;
    }
  }

  /** @param {AbortSignal | undefined} signal @param {number} deadline */
  #awaitTurn(signal, deadline) {
    return new Promise((resolve, reject) => {
      /** @param {(value: unknown) => void} settle @param {unknown} [value] */
      const leave = (settle, value) => {
        this.#waiting.delete(start);
        clearTimeout(timer);
        stopListening();
        settle(value);
      };
      const start = () => leave(resolve);
      const abort = () => leave(reject, signal?.reason);
      const giveUp = () => leave(reject, unreachable("the nodes didn't answer this client's earlier calls in time"));
      const timer = timerAt(deadline, giveUp);
      const stopListening = onAbort(signal, abort);
      this.#waiting.add(start);
    });
  }
}

/**
 * Waits until a promise is fulfilled, or until this time of the steady clock.
 * @param {number} deadline @param {Promise<unknown>} promise
 */
export async function waitUntil(deadline, promise) {
  let timer;
  await Promise.race([promise, new Promise((resolve) => (timer = timerAt(deadline, resolve)))]);
  clearTimeout(timer);
}

/**
 * A call ends long before `setTimeout` reaches its limit of 24 days, so a later deadline needs no timer.
 * @param {number} deadline @param {(value: void) => void} action
 */
function timerAt(deadline, action) {
  const delay = Math.max(0, deadline - steadyNow());
  return delay < 2 ** 31 - 1 ? setTimeout(action, delay) : undefined;
}
