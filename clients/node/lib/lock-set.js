// @ts-check
// Implements the handle of a request for several locks. index.d.ts describes the public members.
//
// The set and its locks refer to each other, so none of them becomes garbage while the caller has one.

import { badArgument } from "./errors.js";
import { watch } from "./garbage.js";
import { Lock } from "./lock.js";

/** @import { Added } from "./acquisition.js" */

export class LockSet {
  /** They share one acquisition, so each of them can act for the whole set. */
  #locks;

  /** @param {Added} acquisition */
  constructor(acquisition) {
    this.#locks = acquisition.names.map((_, position) => new Lock(acquisition, position, this));
  }

  /** Returns a set that the client gives up if its caller drops it unused. @param {Added} acquisition */
  static watched(acquisition) {
    const set = new LockSet(acquisition);
    watch(set, acquisition);
    return set;
  }

  /** @param {string} name */
  get(name) {
    const lock = this.#locks.find((each) => each.name === name);
    if (!lock) throw badArgument(`${name} isn't one of the requested locks: ${this.#locks.map((each) => each.name).join(", ")}`);
    return lock;
  }

  get signal() {
    return this.#locks[0].signal;
  }

  check() {
    this.#locks[0].check();
  }

  unlock() {
    return this.#locks[0].unlock();
  }

  [Symbol.asyncDispose]() {
    return this.#locks[0][Symbol.asyncDispose]();
  }
}
