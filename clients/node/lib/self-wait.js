// @ts-check
// Warns if the callback of `withLock`, `withLocks` or `once` waits for a lock that it holds itself.
//
// AsyncLocalStorage could tell which callback a caller belongs to, but it slows down all promises of the process, and it also
// covers tasks that the callback doesn't wait for. So a caller that has waited for a while reads its async stack trace, which
// lists the functions that await it. Each callback runs under a function of its own, which gets a unique name for that purpose.

import process from "node:process";
import { waitUntil } from "./calls.js";
import { steadyNow } from "./clock.js";

/** @import { Added } from "./acquisition.js" */
/** @typedef {{ acquisition: Added, frame: () => Promise<unknown>, hasWarned: boolean }} Callback */

/** A callback may stop waiting and release its lock soon, so only a longer wait gets the warning. */
export const SELF_WAIT_MS = 1_000;
const FRAMES_MAX = 1_000;

/**
 * The running callbacks for each lock name. All clients share this, because a job may call `connect` each time.
 * @type {Map<string, Set<Callback>>}
 */
const callbacks = new Map();

/** Runs the callback of a held acquisition. @template T @param {Added} acquisition @param {() => T} work @returns {Promise<T>} */
export async function runHolding(acquisition, work) {
  const frame = async () => await work();
  const callback = { acquisition, frame, hasWarned: false };
  for (const name of acquisition.names) callbacks.set(name, (callbacks.get(name) ?? new Set()).add(callback));
  try {
    return await frame();
  } finally {
    for (const name of acquisition.names) {
      const others = callbacks.get(name);
      others?.delete(callback);
      if (others?.size === 0) callbacks.delete(name);
    }
  }
}

/** Returns whether a callback of this process holds one of the requested locks. @param {Added} request */
export function mayWaitForItself({ names }) {
  return names.some((name) => callbacks.has(name));
}

/** Returns once the request is decided or has been checked. The lock call must await this. @param {Added} request */
export async function warnOfSelfWait(request) {
  const { session } = request;
  do {
    await waitUntil(steadyNow() + SELF_WAIT_MS, request.decided);
    if (request.grant || !session.isActive(request)) return;
  } while (!session.waiters.has(request));
  for (const name of request.names) {
    const own = findAwaiting([...callbacks.get(name) ?? []].filter((callback) => blocks(callback, request)));
    if (!own) continue;
    own.hasWarned = true;
    const text =
      `this code is waiting for ${name}, which it already holds; locks aren't reentrant, so pass the lock to the code ` +
      "that needs it";
    return process.emitWarning(text, { type: "PalisadeWarning", code: "WAITING_FOR_OWN_LOCK" });
  }
}

/** @param {Callback} callback @param {Added} request */
function blocks({ acquisition, hasWarned }, { session }) {
  return !hasWarned && acquisition.session.isActive(acquisition) && acquisition.session.cluster.isSameAs(session.cluster);
}

/** Returns the callback that awaits the running async function, if there is one. @param {Callback[]} candidates */
function findAwaiting(candidates) {
  if (candidates.length === 0) return undefined;
  candidates.forEach(({ frame }, index) => Object.defineProperty(frame, "name", { value: `palisade$${index}$` }));
  const limit = Error.stackTraceLimit;
  // Unlike an assignment, this doesn't throw if the program has frozen its intrinsics.
  Reflect.set(Error, "stackTraceLimit", FRAMES_MAX);
  const stack = String(new Error().stack);
  Reflect.set(Error, "stackTraceLimit", limit);
  for (const { frame } of candidates) Object.defineProperty(frame, "name", { value: "frame" });
  return candidates.find((_, index) => stack.includes(`palisade$${index}$`));
}
