// @ts-check
// Has the real clocks and timers, also while a test has replaced them with fake ones. All times are milliseconds.
//
// Fake timers replace globals and the members of modules. So this keeps the functions that exist when it is loaded.

import process from "node:process";
import timers from "node:timers";

/** The fakes of Jest, Vitest and Sinon may be installed already, and lead to the original. @template T @param {T} value @param {string} name */
function original(value, name) {
  return /** @type {T} */ (/** @type {any} */ (value).clock?.[`_${name}`] ?? value);
}

export const setTimeout = original(timers.setTimeout, "setTimeout");
export const clearTimeout = original(timers.clearTimeout, "clearTimeout");
export const setInterval = original(timers.setInterval, "setInterval");
export const clearInterval = original(timers.clearInterval, "clearInterval");
export const nextTick = original(process.nextTick, "nextTick");
export const wallNow = original(Date, "Date").now;
const setImmediate = original(timers.setImmediate, "setImmediate");
const uptime = process.uptime;

/** Reads the monotonic clock. Unlike `performance.now` and `process.hrtime`, no fake replaces this function. */
export function steadyNow() {
  return uptime() * 1_000;
}

/** @param {number} delay */
export function sleep(delay, { keepsAlive = true } = {}) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, delay);
    if (!keepsAlive) timer.unref();
  });
}

export function nextTurn() {
  return new Promise((resolve) => setImmediate(resolve));
}
