// @ts-check
// Keeps the list of nodes: the endpoints of the context, and the addresses that the cluster has named.

import { steadyNow } from "./clock.js";

/** @typedef {{ members: string[], leader?: string, token_base?: number }} Addresses */

/** Limits the addresses that the client takes from the cluster. */
const LEARNED_MAX = 16;
/** How often the client tries to return to a leader that didn't respond. */
const FOLLOW_INTERVAL_MS = 60_000;

export class Members {
  #configured;
  /** The last `addresses` of a response. @type {Addresses} */
  #known = { members: [] };
  #followedAt = -Infinity;
  /** The endpoint that a call tries first. @type {string | undefined} */
  preferred;

  /** @param {string[]} endpoints */
  constructor(endpoints) {
    this.#configured = endpoints;
  }

  /**
   * Returns `{ endpoint, tokenBase }` for each node, the preferred one first. Only learned addresses have a `tokenBase`. From
   * here, they may lead to another cluster, which must refuse the request.
   */
  list() {
    const { members, token_base } = this.#known;
    const learned = members.filter((member) => !this.#configured.includes(member)).slice(0, LEARNED_MAX);
    const nodes = [
      ...this.#configured.map((endpoint) => ({ endpoint })),
      ...learned.map((endpoint) => ({ endpoint, tokenBase: token_base })),
    ];
    const first = Math.max(0, nodes.findIndex((node) => node.endpoint === this.preferred));
    return [...nodes.slice(first), ...nodes.slice(0, first)];
  }

  /**
   * Prefers the leader only if that is a configured endpoint, because the other addresses may be unreachable from here.
   * @param {Addresses & { leader: string }} named
   */
  learn(named) {
    const isDue = named.leader !== this.#known.leader || steadyNow() - this.#followedAt > FOLLOW_INTERVAL_MS;
    if (isDue && this.#configured.includes(named.leader)) [this.preferred, this.#followedAt] = [named.leader, steadyNow()];
    this.#known = named;
  }
}
