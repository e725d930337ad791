// @ts-check
// Presents the token of one hold to one fence, and handles a rejection.

import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { claimsOf, clusterIdOf } from "../hold.js";
import { explain, FenceError, rejectionIn } from "./errors.js";

/** @typedef {[cluster: string, lock: string, slot: number, token: number]} Key */

/** A rejection reaches the program only after its report, because the program may exit at once. This limits the delay. */
const REPORT_WAIT_MS = 1_900;
/** The report continues in the background, because an election can take longer. */
const REPORT_MS = 10_000;

export class Holder {
  #grant;
  #rules;
  /** @type {string | undefined} */
  #cluster;
  /** @type {Promise<void> | undefined} */
  #claim;

  /** @param {import("../hold.js").Grant} grant @param {import("./fence.js").Rules} rules */
  constructor(grant, rules) {
    this.#grant = grant;
    this.#rules = rules;
    const { name, slot, isShard } = grant;
    const { patterns, capacity = Infinity } = rules;
    /** @param {string} pattern */
    const matches = (pattern) => pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
    if (!patterns.some((pattern) => matches(pattern) || (isShard && name === `${pattern}/shards`))) {
      throw new FenceError("WRONG_LOCK", `${name} does not protect this resource`, `Acquire ${patterns.join(" or ")}.`);
    }
    if (slot >= capacity) {
      const detail = `slot ${slot} of ${name} does not exist here, because the capacity is ${capacity}`;
      throw new FenceError("WRONG_SLOT", detail, "Increase the capacity of the fence first.");
    }
  }

  /** Fails if the hold is known to be lost. */
  async checkHold() {
    try {
      // A drill tests the store, so the late write must reach it.
      if (process.env.PALISADE_DRILL !== "first") this.#grant.check();
    } catch (error) {
      await this.#grant.report;
      throw error;
    }
  }

  /**
   * Runs `claim` unless it has succeeded before. Callers at the same time share one attempt.
   * @param {() => Promise<void>} claim
   */
  claimOnce(claim) {
    this.#claim ??= claim().catch((error) => {
      this.#claim = undefined;
      throw error;
    });
    return this.#claim;
  }

  /**
   * Calls `send` with the cluster ID, the lock, the slot and the token, and translates its errors.
   * @template T @param {(key: Key) => Promise<T>} send @param {{ writes: boolean }} options @returns {Promise<T>}
   */
  async present(send, { writes }) {
    const { name, slot, token, isShared } = this.#grant;
    if (writes && isShared && !this.#rules.sharedWriters) {
      throw new FenceError("WRONG_MODE", `${name} is held in shared mode`, "Acquire it exclusively to write.");
    }
    const cluster = await this.#clusterId();
    try {
      return await send([cluster, name, slot, token]);
    } catch (error) {
      throw explain(await this.noteRejection(error));
    }
  }

  /**
   * Returns the error itself, or a `StaleToken` if it is a rejection. Then the hold is lost, and the cluster knows.
   * @param {unknown} error
   */
  async noteRejection(error) {
    const rejection = rejectionIn(error, this.#grant);
    if (!rejection) return error;
    this.#grant.report = Promise.race([this.#report(rejection), sleep(REPORT_WAIT_MS, undefined, { ref: false })]);
    this.#grant.lose(rejection);
    await this.#grant.report;
    return rejection;
  }

  async #clusterId() {
    this.#cluster ??= await clusterIdOf(this.#grant);
    const { cluster = this.#cluster } = this.#rules;
    if (cluster === this.#cluster) return cluster;
    const detail = `the lock was granted by the cluster ${this.#cluster}, but this resource belongs to ${cluster}`;
    throw new FenceError("WRONG_CLUSTER", detail, "Check to which cluster the holder connects.");
  }

  /** @param {import("./errors.js").StaleToken} rejection */
  async #report({ lock, slot, presented, lowestAccepted }) {
    const { resource } = this.#rules;
    const { sid = 0, num = 0 } = claimsOf(this.#grant.sequencer);
    const holder = { lock, slot, token: presented, client: this.#grant.client, session: sid, number: num };
    const report = JSON.stringify({ resource, stale: [{ ...holder, lowest_accepted: lowestAccepted, count: 1 }] });
    try {
      const { error } = await this.#grant.cluster().call("report_rejections", report, { hedgeDelay: 900, timeout: REPORT_MS });
      if (error) throw error;
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      // A warning of Node.js is printed in a later tick, which a program that exits would never reach.
      console.warn(`palisade: could not report the rejected write of ${lock} to ${resource}: ${message}`);
    }
  }
}
