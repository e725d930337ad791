// Chooses the nodes for each call, and decides when a call gives up. Start with `Cluster.call`. All times are milliseconds.
//
// A call can send the same request to several nodes; each such HTTP request is a "copy". The call starts with the node that
// responded last. If that node fails, or stays silent for the "hedge delay", the next node gets a copy too. The first "final"
// response wins: a success, or an error that every node would return. Sending several copies is safe, because a request takes
// effect only once, however often it is sent.
//
// A node "refuses" a call if it is unreachable, or if it "denies" access: TLS or the authentication fails. Temporary errors of
// the cluster, such as NO_QUORUM, aren't refusals: the call retries them until it times out or is canceled.

import { setMaxListeners } from "node:events";
import { isDenial, LockTimeout, UNAVAILABLE, unreachable } from "./errors.js";
import { now } from "./lease.js";
import { Transport } from "./transport.js";

/** The timeout of calls that don't wait in a lock's queue. It leaves time for several elections of a Raft leader. */
export const CALL_TIMEOUT_MS = 15_000;
export const HEDGE_DELAY_MAX_MS = 2_000;
/**
 * The maximum number of copies of one call that are open at one node. A second copy uses another connection, which helps if the
 * network has silently dropped the first one.
 */
const COPIES_MAX = 2;
/**
 * How long a call continues while all nodes refuse it. It doesn't fail immediately, because the nodes may not know a new access
 * token yet.
 */
const REFUSAL_MAX_MS = 3_000;

/** Returns the hedge delay of renewals and other calls that a healthy node answers immediately. */
export function renewHedgeDelay(ttl) {
  return Math.min(HEDGE_DELAY_MAX_MS, Math.max(250, Math.floor(ttl / 10)));
}

/**
 * Returns the hedge delay of a lock request that waits. A healthy node keeps such a request open for a third of the TTL before
 * it responds "still queued", so the delay must be longer than that.
 */
export function lockHedgeDelay(ttl) {
  return Math.floor(ttl / 3) + 1_000;
}

/**
 * Returns the pause between a failed copy and the next one. It grows with each failure, up to a quarter of the hedge delay or
 * 1 s. So waiters retry less often than renewals, and don't overload a slow cluster.
 */
function nextPause(pause, hedgeDelay) {
  const longest = Math.min(1_000, hedgeDelay / 4);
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
   * Sends copies of a request to one node after the other, and returns the first success or throws the first final error.
   * Earlier copies stay open. If they were canceled after the hedge delay, no copy would ever finish on a slow network.
   *
   * `hedgeDelay` is how long the call waits for one node before it also asks the next. The other options can be omitted.
   * `outlastsOutages` lets the call continue while no node is reachable. `onFailure` is called for each failed copy.
   */
  async call(operation, request, { hedgeDelay, timeout, signal, outlastsOutages, onFailure }) {
    signal?.throwIfAborted();
    const content = JSON.stringify(request);
    const attempts = new Attempts(this.#endpoints, this.#preferred, outlastsOutages);
    const done = new AbortController();
    setMaxListeners(COPIES_MAX * this.#endpoints.length, done.signal);
    const copyLimits = { signal: done.signal, timeout: hedgeDelay + CALL_TIMEOUT_MS };
    let pause = 0;
    let nextCopy, deadline, abort;
    try {
      return await new Promise((resolve, reject) => {
        const sendCopy = async () => {
          nextCopy = setTimeout(sendCopy, hedgeDelay);
          const node = attempts.start();
          if (!node) return;
          if (node.openCopies > 1) this.#transport.avoid(node.endpoint);
          const outcome = await this.#transport.post(node.endpoint, operation, content, copyLimits);
          if (done.signal.aborted) return;
          if (!outcome.error || outcome.isFinal) this.#preferred = node.endpoint;
          if (!outcome.error) return resolve(outcome);
          onFailure?.(outcome.error);
          // Status 429 comes from a node that works. New handshakes would add to its load.
          if (!outcome.isFinal && outcome.status !== 429) this.#transport.avoid(node.endpoint);
          // The first network error of a node adds no pause, so that even a short call tries all nodes.
          if (outcome.status || node.error) pause = nextPause(pause, hedgeDelay);
          const error = outcome.isFinal ? outcome.error : attempts.fail(node, outcome);
          if (error) return reject(error);
          clearTimeout(nextCopy);
          nextCopy = setTimeout(sendCopy, pause);
        };
        const giveUp = () => reject(attempts.clearestError() ?? unreachable(`no node responded within ${timeout} ms`));
        if (timeout) deadline = setTimeout(giveUp, timeout);
        // If the wait times out while all nodes refuse the call, report their error. From a LockTimeout, the caller would
        // conclude that another client holds the lock.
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
  /** The time since which all nodes are unreachable or deny access. It is undefined if they aren't. */
  #refusedSince;
  /** How long the call continues in that state, unless most nodes deny access. */
  #outageMax;

  constructor(endpoints, preferred, outlastsOutages) {
    this.#nodes = [...new Set([preferred, ...endpoints])].map((endpoint) => ({ endpoint, openCopies: 0 }));
    this.#outageMax = outlastsOutages ? Infinity : REFUSAL_MAX_MS;
  }

  get isRefused() {
    return this.#refusedSince !== undefined;
  }

  /**
   * Chooses the node for the next copy, and counts the copy as open. It takes a node with the fewest open copies, in
   * round-robin order. Returns undefined if every node already has COPIES_MAX.
   */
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
    // The caller may now be in the lock's queue, and giving up would lose its position.
    if (mayHaveArrived) this.#outageMax = Infinity;
    const errors = this.#nodes.map((each) => each.error);
    if (!errors.every((each) => isDenial(each) || each?.code === UNAVAILABLE)) {
      this.#refusedSince = undefined;
      return undefined;
    }
    this.#refusedSince ??= now().steady;
    // Denials end the call early only if they come from most nodes. Otherwise one endpoint of a wrong cluster would end a wait
    // while the right nodes restart.
    const limit = errors.filter(isDenial).length > errors.length / 2 ? REFUSAL_MAX_MS : this.#outageMax;
    return now().steady - this.#refusedSince >= limit ? this.clearestError() : undefined;
  }

  /** Returns the error that helps the user most: an error response from a node, else a TLS error, else a network error. */
  clearestError() {
    const failed = this.#nodes.filter((node) => node.error);
    return (failed.find((node) => node.status) ?? failed.find((node) => isDenial(node.error)) ?? failed[0])?.error;
  }
}
