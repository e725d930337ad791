// @ts-check
// Builds the objects that stand in for the pool and the connections of a driver.

import process from "node:process";
import { refusal } from "./errors.js";

/** @import { Callback } from "./drivers.d.ts" */

const LISTENER_METHODS = ["on", "once", "off", "addListener", "prependListener", "prependOnceListener", "removeListener"];
const EMITTER_MEMBERS = ["listenerCount", "listeners", "removeAllListeners", "getMaxListeners", "setMaxListeners"];
/** These events of a pool carry a connection that isn't fenced. */
const CONNECTION_EVENTS = ["connect", "connection", "acquire", "release"];

/**
 * Returns an object of the same class as `base`, because frameworks use `instanceof` to recognize a pool. It has the members of
 * `own`, and passes those named in `harmless` on to `base`. All other methods throw, so a new method of a driver can't skip the check.
 * @template {object} Own @param {Record<string, any>} base @param {Own} own @param {string[]} harmless @returns {Own}
 */
export function facadeOf(base, own, harmless) {
  const facade = Object.create(refusingPrototype(Object.getPrototypeOf(base)), Object.getOwnPropertyDescriptors(own));
  /**
   * @param {string} name
   * @param {{ value?: (...values: never[]) => unknown, get?: () => unknown, writable?: boolean }} descriptor
   */
  const define = (name, descriptor) => Object.defineProperty(facade, name, { configurable: true, ...descriptor });
  for (const name of [...harmless, ...EMITTER_MEMBERS]) {
    if (typeof base[name] === "function") define(name, { value: (...values) => call(name, values), writable: true });
    else define(name, { get: () => base[name] });
  }
  for (const name of LISTENER_METHODS) {
    define(name, { value: (event, listener) => listen(name, event, listener), writable: true });
  }

  /** @param {string} name @param {unknown[]} values */
  function call(name, values) {
    const result = base[name](...values);
    return result === base ? facade : result;
  }

  /** @param {string} name @param {string} event @param {Function} listener */
  function listen(name, event, listener) {
    if (CONNECTION_EVENTS.includes(event)) {
      throw refusal(`the connections of the event "${event}"`, "Listen on the unwrapped pool.");
    }
    return call(name, [event, listener]);
  }

  return facade;
}

/** @type {WeakMap<object, object>} */
const prototypes = new WeakMap();

/** @param {object} original */
function refusingPrototype(original) {
  if (prototypes.has(original)) return /** @type {object} */ (prototypes.get(original));
  const prototype = Object.create(original);
  for (let layer = original; layer && layer !== Object.prototype; layer = Object.getPrototypeOf(layer)) {
    for (const name of Reflect.ownKeys(layer).filter((each) => each !== "constructor")) {
      const isMethod = typeof Object.getOwnPropertyDescriptor(layer, name)?.value === "function";
      const value = isMethod ? refuser(String(name)) : undefined;
      Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
    }
  }
  prototypes.set(original, prototype);
  return prototype;
}

/** @param {string} name */
function refuser(name) {
  return () => {
    throw refusal(`the method ${name}`, "Use the unwrapped pool for it.");
  };
}

/**
 * Returns the promise, or gives its result to the callback. An exception of the callback stays an uncaught one, as with the driver.
 * @template T @param {Promise<T>} promise @param {Callback | undefined} callback @param {(result: T) => unknown[]} toArguments
 */
export function deliver(promise, callback, toArguments = (result) => [result]) {
  if (!callback) return promise;
  promise.then(
    (result) => process.nextTick(callback, null, ...toArguments(result)),
    (error) => process.nextTick(callback, error),
  );
}

/**
 * Calls a function that takes a callback, and resolves with all results.
 * @param {(callback: Callback) => void} start @returns {Promise<any[]>}
 */
export function called(start) {
  return new Promise((resolve, reject) => start((error, ...results) => error ? reject(error) : resolve(results)));
}
