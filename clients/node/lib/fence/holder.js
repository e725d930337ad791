// @ts-check
// Presents the token of one hold to one fence, and handles a rejection.

import process from "node:process";
import { waitUntil } from "../calls.js";
import { steadyNow } from "../clock.js";
import { claimsOf, clusterIdOf } from "../hold.js";
import { PRIVATE_CLUSTER } from "../test-run.js";
import { explain, FenceError, refusal, rejectionIn, StaleToken } from "./errors.js";

/** @import { Grant } from "../hold.js" */
/** @import { Rules } from "./fence.js" */
/**
 * @typedef {object} Notes
 * @property {string} [schema] The schema of the fence in PostgreSQL.
 * @property {string} [claimId] The transaction of the claim.
 * @property {boolean} [isAfterRelease]
 * @property {boolean} [hasMetStandby] True once a claim was postponed. Later ones then ask for a standby first.
 */
/** @typedef {[cluster: string, lock: string, slot: number, token: number]} Key */

/** A rejection reaches the program only after its report, because the program may exit at once. This limits the delay. */
export const REPORT_WAIT_MS = 1_900;
/** The report continues in the background, because an election can take longer. */
export const REPORT_MS = 10_000;
/** How long a claim waits for one of the same hold in an open transaction. Its caller may be the one that has to commit. */
const OWN_CLAIM_WAIT_MS = 10_000;

/** Returns whether the lock of a hold is among those of a fence. @param {Rules} rules @param {Grant} grant */
export function covers({ patterns }, { name, isShard }) {
  /** @param {string} pattern */
  const matches = (pattern) => pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
  return patterns.some((pattern) => matches(pattern) || (isShard && name === `${pattern}/shards`));
}

/** Returns whether the options of a fence allow the slot and the cluster of a hold. @param {Rules} rules @param {Grant} grant */
export function accepts({ capacity = Infinity, cluster }, { slot, sequencer }) {
  return slot < capacity && (!cluster || !sequencer || claimsOf(sequencer).iss === `palisade:${cluster}`);
}

/** @param {Rules} rules @param {Grant} grant */
export function checkGrant(rules, grant) {
  const { name, slot } = grant;
  const { patterns, capacity = Infinity } = rules;
  if (!covers(rules, grant)) {
    throw new FenceError("WRONG_LOCK", `${name} does not protect this resource`, `Acquire ${patterns.join(" or ")}.`);
  }
  if (slot >= capacity) {
    const detail = `slot ${slot} of ${name} does not exist here, because the capacity is ${capacity}`;
    throw new FenceError("WRONG_SLOT", detail, "Increase the capacity of the fence first.");
  }
}

export class Holder {
  /** True once a claim has committed. */
  hasClaimed = false;
  /** @type {Notes} */
  notes = {};
  /** The transaction that was open before the claim, until it ends. @type {object | undefined} */
  enclosing;
  #rules;
  /** @type {string | undefined} */
  #cluster;
  /** @type {Promise<void> | undefined} */
  #claim;
  /** BEGIN hides the rejection of its claim, so later statements throw it. @type {StaleToken | undefined} */
  #rejectedClaim;
  /** A claim in a transaction of the program. @type {{ transaction: object, ended: Promise<void>, end(): void } | undefined} */
  #openClaim;

  /** @param {Grant} grant @param {Rules} rules */
  constructor(grant, rules) {
    checkGrant(rules, grant);
    this.grant = grant;
    this.#rules = rules;
    this.notes.isAfterRelease = grant.isAfterRelease;
  }

  /** True if this is a hold of a private cluster, and the program has left the block of its lock. */
  get hasEndedInTest() {
    return Boolean(this.#cluster?.startsWith(PRIVATE_CLUSTER) && (this.isReleased || this.grant.openWork?.hasJobEnded));
  }

  get isReleased() {
    return this.grant.isReleased?.() ?? false;
  }

  /** @param {Holder} other */
  hasLockOf({ grant }) {
    return grant.name === this.grant.name && grant.slot === this.grant.slot;
  }

  toString() {
    return `${this.grant.name} (token ${this.grant.token})`;
  }

  /** Returns an error if the hold is known to be lost. @returns {unknown} */
  loss() {
    if (this.#rejectedClaim) return this.#rejectedClaim;
    try {
      this.grant.check();
    } catch (error) {
      // A drill tests the store, so the late write must reach it.
      if (process.env.PALISADE_DRILL !== "first") return error;
    }
  }

  /** Fails if the hold is known to be lost, after the report of a rejection. */
  checkHold() {
    const loss = this.loss();
    if (loss) return Promise.resolve(this.grant.report).then(() => Promise.reject(loss));
  }

  /**
   * Runs `claim` unless it has succeeded before. Callers at the same time share one attempt, unless that one meets a standby.
   * @param {() => Promise<boolean>} claim Returns false on a standby.
   */
  async claimOnce(claim) {
    if (this.#openClaim) await this.#waitForOpenClaim(this.#openClaim.ended);
    while (this.#claim) await this.#claim;
    if (!this.hasClaimed) await (this.#claim = this.#attempt(claim).finally(() => (this.#claim = undefined)));
  }

  /** @param {() => Promise<boolean>} claim */
  async #attempt(claim) {
    try {
      this.hasClaimed = await claim();
    } catch (error) {
      if (error instanceof StaleToken) this.#rejectedClaim = error;
      throw error;
    }
  }

  /** @param {Promise<void>} ended */
  async #waitForOpenClaim(ended) {
    await waitUntil(steadyNow() + OWN_CLAIM_WAIT_MS, ended);
    if (this.#openClaim?.ended !== ended) return;
    throw refusal(`a second connection of ${this}, because its claim is in an open transaction`, "Commit that one first.");
  }

  /** @param {object} transaction */
  noteClaimIn(transaction) {
    if (this.#openClaim?.transaction === transaction) return;
    this.#openClaim?.end();
    let end = () => {};
    /** @type {Promise<void>} */
    const ended = new Promise((resolve) => (end = resolve));
    this.#openClaim = { transaction, ended, end };
  }

  /** @param {object} transaction */
  noteEndOf(transaction) {
    if (this.enclosing === transaction) this.enclosing = undefined;
    if (this.#openClaim?.transaction !== transaction) return;
    this.#openClaim.end();
    this.#openClaim = undefined;
  }

  /**
   * Calls `send` with the cluster ID, the lock, the slot and the token, and translates its errors.
   * @template T @param {(key: Key, notes: Notes) => Promise<T>} send @param {{ writes: boolean }} options @returns {Promise<T>}
   */
  async present(send, { writes }) {
    const { name, slot, token, isShared } = this.grant;
    if (writes && isShared && !this.#rules.sharedWriters) {
      throw new FenceError("WRONG_MODE", `${name} is held in shared mode`, "Acquire it exclusively to write.");
    }
    this.#cluster ??= await this.#clusterId();
    try {
      return await send([this.#cluster, name, slot, token], this.notes);
    } catch (error) {
      throw explain(await this.noteRejection(error));
    }
  }

  /**
   * Returns the error itself, or a `StaleToken` if it is a rejection. Then the hold is lost, and the cluster knows.
   * @param {unknown} error
   */
  async noteRejection(error) {
    const rejection = rejectionIn(error, this.grant);
    if (!rejection) return error;
    const deadline = steadyNow() + REPORT_WAIT_MS;
    this.grant.report = waitUntil(deadline, this.#report(rejection, () => steadyNow() < deadline));
    this.grant.lose(rejection);
    await this.grant.report;
    return rejection;
  }

  async #clusterId() {
    const granting = await clusterIdOf(this.grant);
    const { cluster = granting } = this.#rules;
    if (cluster === granting) return cluster;
    const detail = `the lock was granted by the cluster ${granting}, but this resource belongs to ${cluster}`;
    throw new FenceError("WRONG_CLUSTER", detail, "Check to which cluster the holder connects.");
  }

  /** @param {StaleToken} rejection @param {() => boolean} isWanted */
  async #report({ lock, slot, presented, lowestAccepted }, isWanted) {
    const { resource } = this.#rules;
    const { sid = 0, num = 0 } = claimsOf(this.grant.sequencer);
    const holder = { lock, slot, token: presented, client: this.grant.client, session: sid, number: num };
    const report = JSON.stringify({ resource, stale: [{ ...holder, lowest_accepted: lowestAccepted, count: 1 }] });
    try {
      const limits = { hedgeDelay: 900, timeout: REPORT_MS, isWanted };
      const { error } = await this.grant.cluster().call("report_rejections", report, limits);
      if (error) throw error;
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      // A warning of Node.js is printed in a later tick, which a program that exits would never reach.
      console.warn(`palisade: could not report the rejected write of ${lock} to ${resource}: ${message}`);
    }
  }
}
