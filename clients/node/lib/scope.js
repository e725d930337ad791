// @ts-check
// Keeps the blocks of `Fence.attach` in which the current code runs.
//
// Node.js gives a callback the scope of the code that opened its socket, or that freed a connection of the pool. That may be another
// job. So the wrappers call a pool outside all blocks, and bind each callback to the scope of its caller.

import { AsyncLocalStorage } from "node:async_hooks";

/** @typedef {{ fence: import("./fence/fence.js").Fence, grant: import("./hold.js").Grant }} Block */

/** @type {AsyncLocalStorage<Block[] | undefined>} */
const storage = new AsyncLocalStorage();

/** Returns the blocks with the innermost first, or `undefined` outside a block. */
export function currentBlocks() {
  return storage.getStore();
}

/** @template T @param {Block[]} blocks The innermost comes first. @param {() => T} work */
export function inBlocks(blocks, work) {
  // A query builder sends its statement only when it is awaited, so that must happen inside the block.
  return storage.run(blocks, async () => await work());
}

/** @template T @param {() => T} action */
export function outsideBlocks(action) {
  return runIn(undefined, action);
}

/** Binds a function to the current scope, and returns other values as they are. @template T @param {T} value @returns {T} */
export function bound(value) {
  if (typeof value !== "function") return value;
  const callback = value;
  const blocks = currentBlocks();
  /** @this {unknown} @param {unknown[]} values */
  function call(...values) {
    return runIn(blocks, () => callback.apply(this, values));
  }
  return /** @type {T} */ (call);
}

/**
 * The first `run` slows down all promises of the process, so a program without blocks never calls it.
 * @template T @param {Block[] | undefined} blocks @param {() => T} action
 */
function runIn(blocks, action) {
  return blocks === currentBlocks() ? action() : storage.run(blocks, action);
}
