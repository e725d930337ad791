// @ts-check
// Keeps the list of nodes: the endpoints of the context, and the addresses that the cluster has named.

import { steadyNow } from "./clock.js";

/** @typedef {{ members: string[], leader?: string, token_base?: number }} Addresses */

/** Limits the addresses that the client takes from the cluster. */
export const LEARNED_MAX = 16;
/** How often the client tries to return to a leader that didn't respond. */
export const FOLLOW_INTERVAL_MS = 60_000;
/** Replaces that time after the client has left a slow node, which may have been the leader. */
export const SETTLED_MS = 600_000;
/** After a failover, a client moves to the new leader at a random time between these two, which spreads the handshakes. */
export const MOVE_DELAY_MIN_MS = 2_000;
export const MOVE_DELAY_MAX_MS = 20_000;
/** The shortest time between two uses of the standby connection. The longest is twice that. */
export const STANDBY_INTERVAL_MS = 10_000;

export class Members {
  #configured;
  /** The last `addresses` of a response. @type {Addresses} */
  #known = { members: [] };
  #followAt = -Infinity;
  #standbyAt = -Infinity;
  /** Selects the next candidate for the standby. */
  #turn = Math.floor(Math.random() * 2 ** 16);
  /** The endpoint that a call tries first. @type {string | undefined} */
  preferred;
  /** The endpoint that a call tries second, because a connection to it is open. @type {string | undefined} */
  standby;

  /** @param {string[]} endpoints */
  constructor(endpoints) {
    this.#configured = endpoints;
    this.preferred = endpoints[0];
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
    const ordered = [...nodes.slice(first), ...nodes.slice(0, first)];
    const standby = ordered.findIndex((node) => node.endpoint === this.standby);
    if (standby > 1) ordered.splice(1, 0, ...ordered.splice(standby, 1));
    return ordered;
  }

  /** Leaves out the learned addresses, unless the context shows that the members' addresses work from here. */
  reachable() {
    const worksFromHere = this.#known.members.some((member) => this.#configured.includes(member));
    return this.list().filter((node) => worksFromHere || this.#configured.includes(node.endpoint));
  }

  /** Returns whether this is the address of one particular node, and so not that of a load balancer. @param {string} endpoint */
  isNode(endpoint) {
    return this.#known.members.length > 1 && this.#known.members.includes(endpoint);
  }

  /** Returns the only configured endpoint if it may lead to several nodes. */
  balancer() {
    return this.#configured.length === 1 && !this.isNode(this.#configured[0]) ? this.#configured[0] : undefined;
  }

  /** Returns the node that should get a standby request now, if any. */
  dueStandby() {
    if (steadyNow() < this.#standbyAt) return undefined;
    this.#standbyAt = steadyNow() + randomBetween(STANDBY_INTERVAL_MS, 2 * STANDBY_INTERVAL_MS);
    const others = this.reachable().filter((node) => node.endpoint !== this.preferred);
    return others.find((node) => node.endpoint === this.standby) ?? others[this.#turn++ % others.length];
  }

  /** Prefers a node that has proved faster than the current one. @param {string} endpoint */
  settleAt(endpoint) {
    this.preferred = endpoint;
    this.#followAt = steadyNow() + SETTLED_MS;
  }

  /**
   * Prefers the leader only if that is a configured endpoint, because the other addresses may be unreachable from here.
   * @param {Addresses & { leader: string }} named
   */
  learn(named) {
    if (this.#known.leader && named.leader !== this.#known.leader) {
      this.#followAt = steadyNow() + randomBetween(MOVE_DELAY_MIN_MS, MOVE_DELAY_MAX_MS);
    }
    if (steadyNow() >= this.#followAt && this.#configured.includes(named.leader)) {
      this.#followAt = steadyNow() + FOLLOW_INTERVAL_MS;
      if (this.preferred !== named.leader) this.standby = this.preferred;
      this.preferred = named.leader;
    }
    this.#known = named;
  }
}

/** @param {number} least @param {number} most */
function randomBetween(least, most) {
  return least + Math.random() * (most - least);
}
