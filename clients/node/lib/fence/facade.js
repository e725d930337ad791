// @ts-check
// Builds the objects that stand in for the pool and the connections of a driver.

import { nextTick } from "../clock.js";
import { bound } from "../scope.js";

/** @import { EventEmitter } from "node:events" */
/** @import { Callback } from "./drivers.d.ts" */
/** @typedef {(value: any) => unknown} Translator Replaces an argument of an event. */

/**
 * Returns an object that is `base`, except for the members of `own`. Frameworks recognize a pool by its class and its properties.
 * The other methods get the facade as `this`, so their statements are fenced too. A program that replaces `query` changes only `own`.
 * @template {object} Base @param {Base} base @param {object} own @returns {Base}
 */
export function facadeOf(base, own) {
  /** @param {string | symbol} name @returns {any} */
  const ownerOf = (name) => Object.hasOwn(own, name) ? own : base;
  return new Proxy(base, {
    get: (_, name) => ownerOf(name)[name],
    set: (_, name, value) => Reflect.set(ownerOf(name), name, value),
    defineProperty: (_, name, descriptor) => Reflect.defineProperty(ownerOf(name), name, descriptor),
    getOwnPropertyDescriptor: (_, name) => Reflect.getOwnPropertyDescriptor(ownerOf(name), name),
  });
}

/**
 * Returns `on` and its relatives for an emitter. Their listeners run in the scope that has added them.
 * @param {EventEmitter} emitter @param {Translator} translate
 */
export function listenerMethods(emitter, translate = (value) => value) {
  /** @param {EventEmitter["on"]} add */
  const method = (add, { isOnce = false } = {}) =>
    /** @this {unknown} @param {string | symbol} event @param {Function} listener */
    function (event, listener) {
      const call = bound((/** @type {unknown[]} */ ...values) => {
        if (isOnce) emitter.removeListener(event, call);
        return listener.apply(this, values.map(translate));
      });
      // `removeListener` recognizes a wrapper by this property.
      add.call(emitter, event, Object.assign(call, { listener }));
      return this;
    };
  return {
    on: method(emitter.on),
    addListener: method(emitter.on),
    once: method(emitter.on, { isOnce: true }),
    prependListener: method(emitter.prependListener),
    prependOnceListener: method(emitter.prependListener, { isOnce: true }),
  };
}

/** Gives the listeners of a query the scope that has added them. Earlier ones get the current scope. @param {any} query */
export function bindEvents(query) {
  if (typeof query?.emit === "function") Object.assign(query, listenerMethods(query), { emit: bound(query.emit) });
  return query;
}

/**
 * Returns a function that calls `create` once for each object.
 * @template {object} Key @template Value @param {(key: Key) => Value} create @returns {(key: Key) => Value}
 */
export function cached(create) {
  const values = new WeakMap();
  return (key) => {
    if (!values.has(key)) values.set(key, create(key));
    return values.get(key);
  };
}

/**
 * Returns the promise, or gives its result to the callback. An exception of the callback stays an uncaught one, as with the driver.
 * @template T @param {Promise<T>} promise @param {Callback | undefined} callback @param {(result: T) => unknown[]} toArguments
 */
export function deliver(promise, callback, toArguments = (result) => [result]) {
  if (!callback) return promise;
  promise.then(
    (result) => nextTick(callback, null, ...toArguments(result)),
    (error) => nextTick(callback, error),
  );
}

/**
 * Calls a function that takes a callback, and resolves with all results.
 * @param {(callback: Callback) => void} start @returns {Promise<any[]>}
 */
export function called(start) {
  return new Promise((resolve, reject) => start((error, ...results) => error ? reject(error) : resolve(results)));
}
