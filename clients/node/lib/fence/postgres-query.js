// @ts-check
// Gives each form of a query of pg to the guard: texts, configs, cursors, streams and COPY.

import { nextTick } from "../clock.js";
import { bound } from "../scope.js";
import { followed } from "./binding.js";
import { refusal } from "./errors.js";
import { bindEvents, called, deliver } from "./facade.js";
import { classify } from "./statements.js";

/** @import { Callback, PgClient, PgConfig, PgCursor, PgSubmittable, Turns } from "./drivers.d.ts" */
/** @typedef {{ client: PgClient, guard: Turns, holds: import("./binding.js").Holds }} Call */

/** Binds the callbacks in the arguments of `query` to the current scope, and returns the same array. @param {any[]} given */
export function bindArguments(given) {
  const [config] = given;
  for (let index = 1; index < given.length; index++) given[index] = bound(given[index]);
  if (typeof config?.submit === "function") bindSubmittable(config);
  else if (config?.callback) given[0] = { ...copyOf(config), callback: bound(config.callback) };
  return given;
}

/** @param {Record<string, any>} submittable */
function bindSubmittable(submittable) {
  bindEvents(submittable);
  submittable.callback &&= bound(submittable.callback);
  for (const name of ["read", "close"]) {
    const method = submittable[name];
    if (typeof method !== "function") continue;
    submittable[name] = (/** @type {unknown[]} */ ...values) => method.apply(submittable, values.map(bound));
  }
}

/** The properties of a template can be getters. @param {string | PgConfig} config @returns {PgConfig} */
function copyOf(config) {
  return typeof config === "string"
    ? { text: config }
    : { ...config, text: config.text, name: config.name, values: config.values };
}

/** @param {PgClient} client @param {PgConfig} config */
function describe(client, config) {
  const text = config.text || (client.connection?.parsedStatements[config.name ?? ""] ?? config.text);
  if (typeof text !== "string") throw refusal("a query without a text", "Give it the property `text`.");
  const { kind, commits } = classify("postgres", text);
  return { kind, commits, text };
}

/** @param {Call} call @param {any} config @param {unknown[]} [values] @param {Callback} [callback] */
export function query(call, config, values, callback) {
  const { client, guard, holds } = call;
  if (config === null || config === undefined) throw new TypeError("the query is null or undefined");
  if (typeof config.submit === "function") return submit(call, config, callback);
  // The statement is sent later, and the program may change its objects meanwhile.
  const copy = copyOf(config);
  const given = values ?? copy.values;
  copy.values = Array.isArray(given) ? [...given] : given;
  copy.callback = undefined;
  // An earlier statement in the queue may prepare the name.
  const description = copy.text && typeof copy.text === "string" ? describe(client, copy) : () => describe(client, copy);
  const running = guard.run(holds, description, () => client.query(copy));
  const result = running.then((result) => result ?? { command: "ROLLBACK", rowCount: null, rows: [], fields: [] });
  return deliver(followed(holds, result), callback ?? config.callback);
}

/**
 * Runs an object that speaks the protocol itself, such as a cursor, a stream or COPY. It ends only after the guard's commit.
 * @param {Call} call @param {PgSubmittable} submittable @param {Callback} [callback]
 */
function submit({ client, guard, holds }, submittable, callback) {
  const { handleError, handleReadyForQuery } = submittable;
  if (!handleError || !handleReadyForQuery) throw refusal("this kind of query object", "Pass a text and its values.");
  if (callback) submittable.callback ??= callback;
  const cursor = submittable.cursor ?? submittable;
  /** @type {"waiting" | "running" | "complete" | "failed"} */
  let state = "waiting";
  const wasClosed = watchClose(cursor, () => state === "running" || state === "complete" ? running : undefined);
  /** @returns {Promise<void>} */
  const perform = () =>
    new Promise((resolve, reject) => {
      // A cursor that was closed before its turn would stay open forever.
      if (wasClosed()) return resolve();
      state = "running";
      submittable.handleReadyForQuery = () => {
        state = "complete";
        resolve();
      };
      submittable.handleError = (error, connection) => {
        state = "failed";
        reject(error);
        handleError.call(submittable, error, connection);
      };
      client.query(submittable);
    });
  /** @param {Error} [error] */
  const finish = (error) => {
    Object.assign(submittable, { handleError, handleReadyForQuery });
    // A cursor answers an error with a message to the server, which would confuse the driver after a failed commit.
    if (state === "complete" && error) guard.markBroken(error);
    if (state !== "failed" && error) nextTick(() => submittable.handleError(error, client.connection));
    if (error) state = "failed";
    else if (state === "complete" || !wasClosed()) nextTick(() => submittable.handleReadyForQuery(client.connection));
  };
  const running = guard.run(holds, () => describe(client, cursor), perform);
  followed(holds, running.then(() => finish(), finish));
  return submittable;
}

/**
 * Makes `close` wait for the commit. Returns a function that tells whether the program has closed the cursor.
 * @param {PgCursor} cursor @param {() => Promise<unknown> | undefined} committed
 */
function watchClose(cursor, committed) {
  const { close } = cursor;
  let wasClosed = false;
  if (typeof close === "function") {
    cursor.close = (callback) => {
      wasClosed = true;
      return deliver(called((done) => close.call(cursor, done)).then(committed), callback);
    };
  }
  return () => wasClosed;
}
