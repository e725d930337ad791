// @ts-check
// Handles the statements on a connection that the program has released, or only knows from an event of the pool.

import { refusal } from "./errors.js";

/** @import { Holds } from "./binding.js" */
/** @import { Describe } from "./guard.js" */

/** Stands in for the guard until the program borrows the connection. */
export const UNBORROWED = {
  stepAside: (/** @type {Holds} */ holds) => holds.length === 0,
  run: runUnborrowed,
  markBroken() {},
};

/**
 * Such a connection may be in the transaction of another caller, so a hold can only change its settings.
 * @template T @param {Holds} holds @param {Describe} describe @param {() => Promise<T>} perform
 * @returns {Promise<T | undefined>}
 */
export async function runUnborrowed(holds, describe, perform) {
  if (holds.length > 0 && "kind" in describe && describe.kind === "setting") return await perform();
  throw refusal("a statement on a connection that is released, or comes from an event", "Take a connection from the pool.");
}
