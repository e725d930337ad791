// @ts-check
// Lists the runs of `once` in this process whose job has ended, and which keep their lock until a transaction commits.
//
// A caller that waits for such a lock may be the one that has to commit. Node.js can't tell, so each caller waits only briefly.

import { waitUntil } from "./calls.js";
import { steadyNow } from "./clock.js";
import { badArgument } from "./errors.js";

/** @typedef {{ keys: string[], ended: Promise<unknown> }} PendingRun `keys` has the key of the run, and the recorded ones. */

const WAIT_MS = 1_000;

/** All clients share this, because a job may call `connect` each time. @type {Map<string, PendingRun>} */
const runs = new Map();

export class PendingRuns {
  #cluster;

  /** @param {string[]} endpoints */
  constructor(endpoints) {
    this.#cluster = [...endpoints].sort().join();
  }

  /** Returns a function that removes the run. @param {string} name @param {string[]} keys */
  add(name, keys) {
    /** @type {(value: void) => void} */
    let end;
    runs.set(this.#idOf(name), { keys, ended: new Promise((resolve) => (end = resolve)) });
    return () => {
      runs.delete(this.#idOf(name));
      end();
    };
  }

  /** @param {string} name */
  has(name) {
    return runs.size > 0 && runs.has(this.#idOf(name));
  }

  /**
   * Returns true if the caller can ask for the lock, and false if the run is still pending and has this key.
   * @param {string} name @param {{ key?: string, timeout?: number }} call
   */
  async waitFor(name, { key = "", timeout = Infinity }) {
    const run = runs.get(this.#idOf(name));
    if (!run) return true;
    if (timeout <= WAIT_MS) return !run.keys.includes(key);
    await waitUntil(steadyNow() + WAIT_MS, run.ended);
    if (runs.get(this.#idOf(name)) !== run) return true;
    if (run.keys.includes(key)) return false;
    throw badArgument(`a run of once in this process holds ${name} until its transaction ends; commit or roll back first`);
  }

  /** @param {string} name */
  #idOf(name) {
    return `${this.#cluster} ${name}`;
  }
}
