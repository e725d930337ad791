// @ts-check
// Follows the fenced statements and transactions of a run of `once`, so that the run is recorded only after their commit.

import { waitUntil } from "./calls.js";
import { steadyNow } from "./clock.js";

/** @typedef {Promise<unknown> | { hasWritten(): Promise<boolean> }} Item A statement or a transaction. */

/** How long `once` waits for statements that its job didn't await. It can't wait forever, because its caller may read a cursor. */
const STATEMENTS_WAIT_MS = 1_000;

export class OpenWork {
  /** False if the job has relied on work that wasn't committed. */
  isIntact = true;
  /** Runs when the last item has ended. @type {(() => Promise<void>) | undefined} */
  onEmpty;
  /** @type {Set<Item>} */
  #items = new Set();
  #hasJobEnded = false;

  get isEmpty() {
    return this.#items.size === 0;
  }

  get hasJobEnded() {
    return this.#hasJobEnded;
  }

  /** @param {Item} item */
  add(item) {
    this.#items.add(item);
  }

  /** A job that still runs sees the failure, and decides itself what it means. @param {Item} item */
  fail(item) {
    if (this.#hasJobEnded && this.#items.has(item)) this.isIntact = false;
  }

  /** @param {Item} item */
  async remove(item) {
    if (this.#items.delete(item) && this.isEmpty) await this.onEmpty?.();
  }

  /** @template T @param {Promise<T>} statement */
  async follow(statement) {
    this.add(statement);
    try {
      return await statement;
    } catch (error) {
      this.fail(statement);
      throw error;
    } finally {
      await this.remove(statement);
    }
  }

  /** Leaves only the items for which the record must wait. */
  async endJob() {
    this.#hasJobEnded = true;
    await waitUntil(steadyNow() + STATEMENTS_WAIT_MS, Promise.allSettled(this.#items));
    for (const item of this.#items) {
      if ("hasWritten" in item && !await item.hasWritten()) this.#items.delete(item);
    }
  }
}
