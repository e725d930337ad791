// @ts-check
// Moves a client whose checks are slow to a faster node. docs/internals/checks.md explains the rules, which all clients share.

import { clearTimeout, setTimeout, steadyNow } from "./clock.js";

/** @import { Members } from "./members.js" */
/** @typedef {{ endpoint: string, tokenBase?: number }} Node */
/**
 * @typedef {object} Transport
 * @property {(node: Node, operation: string, content: string, limits: object) => Promise<{ error?: unknown }>} post
 * @property {(endpoint: string, isPoll: boolean) => void} avoid
 */

/** A request is slow if its caller gave up and it took the first time, or if it took the second. */
export const ABANDONED_MS = 10;
export const SLOW_MS = 100;
/** After a comparison, only requests whose callers gave up count as slow for this long. */
export const QUIET_MS = 60_000;
/** The nodes are compared once requests have been slow for this long, without FAST_REQUESTS in a row. */
export const PATIENCE_MS = 1_000;
export const FAST_REQUESTS = 20;
export const PROBES = 3;
export const PROBES_TIMEOUT_MS = 3_000;

export class SlowNodeDetector {
  #members;
  #transport;
  /** @type {number | undefined} */
  #slowSince;
  #fastRequests = 0;
  #quietUntil = -Infinity;
  #isComparing = false;

  /** @param {Members} members @param {Transport} transport */
  constructor(members, transport) {
    this.#members = members;
    this.#transport = transport;
  }

  /**
   * Takes the response time of a request, and whether its oldest caller gave up.
   * @param {number} took @param {boolean} isAbandoned
   */
  record(took, isAbandoned) {
    const now = steadyNow();
    if (this.#isComparing) return;
    if ((isAbandoned && took >= ABANDONED_MS) || (took >= SLOW_MS && now >= this.#quietUntil)) {
      this.#fastRequests = 0;
      this.#slowSince ??= now;
      if (now - this.#slowSince >= PATIENCE_MS) this.#leave(isAbandoned);
    } else if (++this.#fastRequests >= FAST_REQUESTS) {
      this.#slowSince = undefined;
    }
  }

  /** @param {boolean} isAbandoned */
  #leave(isAbandoned) {
    this.#slowSince = undefined;
    this.#quietUntil = steadyNow() + QUIET_MS;
    const [current] = this.#members.list();
    const others = this.#members.reachable().filter((node) => node.endpoint !== current.endpoint);
    if (others.length > 0) this.#compare(current, others);
    else if (isAbandoned) this.#transport.avoid(current.endpoint, false);
  }

  /** @param {Node} current @param {Node[]} others */
  async #compare(current, others) {
    this.#isComparing = true;
    const [own, ...times] = await Promise.all([current, ...others].map((node) => this.#responseTime(node)));
    this.#isComparing = false;
    const best = Math.min(...times);
    if (best * 1.25 + 5 < own) this.#members.settleAt(others[times.indexOf(best)].endpoint);
  }

  /** Returns the shortest of several times, because the first may include a handshake. @param {Node} node */
  async #responseTime(node) {
    const controller = new AbortController();
    const timer = setTimeout(() => controller.abort(), PROBES_TIMEOUT_MS).unref();
    const limits = { signal: controller.signal, timeout: PROBES_TIMEOUT_MS, isWanted: () => false };
    let best = Infinity;
    for (let count = 0; count < PROBES && !controller.signal.aborted; count++) {
      const began = steadyNow();
      // Any principal may make this call. It takes the same path through the leader as a check, and lists nothing.
      const { error } = await this.#transport.post(node, "list_principals", '{"after":"~"}', limits);
      if (error) break;
      best = Math.min(best, steadyNow() - began);
    }
    clearTimeout(timer);
    return best;
  }
}
