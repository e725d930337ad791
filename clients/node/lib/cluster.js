// Chooses the nodes for each call, and decides when a call gives up.

import { setMaxListeners } from "node:events";
import { isDenial, LockTimeout, UNAVAILABLE, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { Transport } from "./transport.js";

/** Limits the calls that don't wait in a queue. It leaves time for several elections. */
export const CALL_TIMEOUT_MS = 15_000;
export const PATIENCE_MAX_MS = 2_000;
/** Limits the open copies of a call at one node. A second copy helps if the first connection is silently dead. */
const COPIES_MAX = 2;
/** How long all nodes may refuse a call. A new access token reaches the nodes one after the other. */
const REFUSAL_MAX_MS = 3_000;
/** Replaces REFUSAL_MAX_MS after a connection broke during the call, because the request may be in a queue. */
const DOUBT_MAX_MS = 60_000;

export function renewPatience(ttl) {
  return Math.min(PATIENCE_MAX_MS, Math.max(250, Math.floor(ttl / 10)));
}

/** Allows for the third of the TTL after which a node responds to a waiter. */
export function lockPatience(ttl) {
  return Math.floor(ttl / 3) + 1_000;
}

/** Returns the pause after another failure. Waiters pause longer than renewals, so they don't overload a slow cluster. */
function nextPause(pause, patience) {
  const longest = Math.min(1_000, patience / 4);
  return Math.min(pause + longest / 5, longest);
}

export class Cluster {
  #endpoints;
  #transport;
  /** The endpoint that answered last. */
  #preferred;

  constructor(settings) {
    this.#endpoints = settings.endpoints;
    this.#preferred = settings.endpoints[0];
    this.#transport = new Transport(settings);
  }

  /**
   * Sends copies of a request to one node after the other, and returns the first answer. All requests are idempotent.
   * Slow copies stay open, because canceling them would prevent any progress on a slow network.
   *
   * `patience` is how long the call waits for one node before it also asks the next. The other limits are optional.
   * `outlastsOutages` lets the call continue while no node is reachable. `onFailure` gets the error of each copy.
   */
  async call(operation, request, { patience, timeout, signal, outlastsOutages, onFailure }) {
    signal?.throwIfAborted();
    const content = JSON.stringify(request);
    const attempts = new Attempts(this.#endpoints, this.#preferred, outlastsOutages);
    const done = new AbortController();
    setMaxListeners(COPIES_MAX * this.#endpoints.length, done.signal);
    const copyLimits = { signal: done.signal, timeout: patience + CALL_TIMEOUT_MS };
    let pause = 0;
    let nextCopy, deadline, abort;
    try {
      return await new Promise((resolve, reject) => {
        const sendCopy = async () => {
          nextCopy = setTimeout(sendCopy, patience);
          const node = attempts.start();
          if (!node) return;
          const outcome = await this.#transport.post(node.endpoint, operation, content, copyLimits);
          if (done.signal.aborted) return;
          if (!outcome.error || outcome.isFinal) this.#preferred = node.endpoint;
          if (!outcome.error) return resolve(outcome);
          onFailure?.(outcome.error);
          // The first network error of a node adds no pause, so that even a short call tries all nodes.
          if (outcome.status || node.error) pause = nextPause(pause, patience);
          const error = outcome.isFinal ? outcome.error : attempts.fail(node, outcome);
          if (error) return reject(error);
          clearTimeout(nextCopy);
          nextCopy = setTimeout(sendCopy, pause);
        };
        const giveUp = () => reject(attempts.clearestError() ?? unreachable(`no node responded within ${timeout} ms`));
        if (timeout) deadline = setTimeout(giveUp, timeout);
        // After a LockTimeout, the caller assumes that somebody else holds the lock.
        abort = () => (signal.reason instanceof LockTimeout && attempts.isRefused ? giveUp() : reject(signal.reason));
        signal?.addEventListener("abort", abort);
        sendCopy();
      });
    } finally {
      clearTimeout(nextCopy);
      clearTimeout(deadline);
      signal?.removeEventListener("abort", abort);
      done.abort();
    }
  }
}

/** Remembers what happened to the copies of one call. */
class Attempts {
  /** The node whose turn is next comes first. */
  #nodes;
  /** This is undefined unless all nodes are unreachable or deny access. */
  #refusedSince;
  #outageMax;

  constructor(endpoints, preferred, outlastsOutages) {
    this.#nodes = [...new Set([preferred, ...endpoints])].map((endpoint) => ({ endpoint, openCopies: 0 }));
    this.#outageMax = outlastsOutages ? Infinity : REFUSAL_MAX_MS;
  }

  get isRefused() {
    return this.#refusedSince !== undefined;
  }

  /** Returns the next of the nodes with the fewest open copies, or undefined if all have reached the limit. */
  start() {
    const node = this.#nodes.reduce((best, other) => (other.openCopies < best.openCopies ? other : best));
    if (node.openCopies === COPIES_MAX) return undefined;
    node.openCopies++;
    this.#nodes = [...this.#nodes.filter((other) => other !== node), node];
    return node;
  }

  /** Records a failed copy. Returns an error if the call must end. */
  fail(node, { error, status, mayHaveArrived }) {
    Object.assign(node, { error, status, openCopies: node.openCopies - 1 });
    if (mayHaveArrived) this.#outageMax = Math.max(this.#outageMax, DOUBT_MAX_MS);
    const errors = this.#nodes.map((each) => each.error);
    if (!errors.every((each) => isDenial(each) || each?.code === UNAVAILABLE)) {
      this.#refusedSince = undefined;
      return undefined;
    }
    this.#refusedSince ??= now().steady;
    // One wrong endpoint must not end a wait while the other nodes restart.
    const limit = errors.filter(isDenial).length > errors.length / 2 ? REFUSAL_MAX_MS : this.#outageMax;
    return now().steady - this.#refusedSince >= limit ? this.clearestError() : undefined;
  }

  /** Prefers the response of a node to a TLS error, and that to a network error. */
  clearestError() {
    const failed = this.#nodes.filter((node) => node.error);
    return (failed.find((node) => node.status) ?? failed.find((node) => isDenial(node.error)) ?? failed[0])?.error;
  }
}
