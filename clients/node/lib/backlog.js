// @ts-check
// Keeps the requests of a session that have yet to be sent, and chooses those of the next batch.
// A batch is `{ releases, starts, acquires }`, each a list of acquisitions.

import { Buffer } from "node:buffer";
import { steadyNow } from "./clock.js";

/** @import { Added, WithGrant } from "./acquisition.js" */
/** @typedef {{ releases: Added[], starts: WithGrant[], acquires: Added[] }} Batch */

/** These keep a batch within the default limits of a node. */
export const REQUESTS_MAX = 1_024;
export const RELEASES_MAX = 512;
export const ACQUIRES_MAX = 256;
export const BATCH_BYTES_MAX = 128 << 10;
/** The shortest time between the failure of a request and its repetition. */
export const RETRY_MS = 50;

/** @param {Batch} batch */
export function sizeOf({ releases, starts, acquires }) {
  return releases.length + starts.length + acquires.length;
}

export class Backlog {
  /** @type {Added[]} */
  releases = [];
  /** @type {WithGrant[]} */
  starts = [];
  /** @type {Added[]} */
  acquires = [];
  /** These releases wait until `#retryAt`. Other requests pass them meanwhile. @type {Added[]} */
  #failedReleases = [];
  #retryAt = 0;
  /** The maximum number of requests in the next batch. It is lower after a batch that was too large or invalid. */
  #limit = REQUESTS_MAX;

  get isEmpty() {
    return sizeOf(this) + this.#failedReleases.length === 0;
  }

  /** True if a held lock has yet to be released. */
  get hasUnlock() {
    return [...this.releases, ...this.#failedReleases].some(({ isHeld }) => isHeld);
  }

  /**
   * Removes and returns the next batch. `isLast` means that the session ends, so failed releases can't wait any longer.
   * @param {{ isLast: boolean }} options @returns {Batch}
   */
  take({ isLast }) {
    if (this.#failedReleases.length > 0 && (isLast || steadyNow() >= this.#retryAt)) {
      this.releases = this.releases.concat(this.#failedReleases.splice(0));
    }
    const releases = this.releases.splice(0, Math.min(this.#limit, RELEASES_MAX));
    const starts = this.starts.splice(0, this.#limit - releases.length).filter(isActive);
    const acquires = this.#takeAcquires(Math.min(this.#limit - releases.length - starts.length, ACQUIRES_MAX));
    return { releases, starts, acquires };
  }

  /** Puts a whole batch back, and halves the next one. @param {Batch} batch */
  split(batch) {
    this.#limit = Math.ceil(sizeOf(batch) / 2);
    this.releases.unshift(...batch.releases);
    this.starts.unshift(...batch.starts);
    this.acquires.unshift(...batch.acquires);
  }

  /** Puts back these requests of a batch that needs no splitting. @param {Batch} batch */
  repeat({ releases, starts, acquires }) {
    this.#limit = Math.min(2 * this.#limit, REQUESTS_MAX);
    if (releases.length > 0 && this.#failedReleases.length === 0) this.#retryAt = steadyNow() + RETRY_MS;
    this.#failedReleases.push(...releases);
    this.starts.unshift(...starts);
    this.acquires.unshift(...acquires);
  }

  /** @param {number} count */
  #takeAcquires(count) {
    /** @type {Added[]} */
    const taken = [];
    let bytes = 0;
    let seen = 0;
    for (; seen < this.acquires.length && taken.length < count; seen++) {
      const acquisition = this.acquires[seen];
      if (!isActive(acquisition) || acquisition.loss) continue;
      // A poll may have brought a single lock's grant meanwhile. Several polls may have asked for the grants of a set.
      if (acquisition.isSet ? taken.includes(acquisition) : acquisition.grant) continue;
      bytes += Buffer.byteLength(acquisition.fields);
      if (bytes > BATCH_BYTES_MAX && taken.length > 0) break;
      taken.push(acquisition);
    }
    this.acquires.splice(0, seen);
    return taken;
  }
}

/** @param {Added} acquisition */
function isActive(acquisition) {
  return acquisition.session.isActive(acquisition);
}
