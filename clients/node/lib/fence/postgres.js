// @ts-check
// Connects a fence to the driver pg. sql/postgres.sql compares the tokens.

import process from "node:process";
import { badArgument } from "../errors.js";
import { refusal } from "./errors.js";
import { deliver, facadeOf } from "./facade.js";
import { Guard } from "./guard.js";
import { classify } from "./statements.js";

/** @import { Callback, PgClient, PgConfig, PgCursor, PgPool, PgSubmittable } from "./drivers.d.ts" */

const POOL_MEMBERS = ["options", "totalCount", "idleCount", "waitingCount", "expiredCount", "ending", "ended"];
const CLIENT_MEMBERS = [
  ...["user", "database", "host", "port", "ssl", "processID", "getTransactionStatus", "ref", "unref"],
  ...["escapeIdentifier", "escapeLiteral", "getTypeParser", "setTypeParser"],
];
const SHARE = "SELECT palisade_share($1, $2, $3, $4) WHERE current_setting('transaction_read_only') = 'off'";
const SHARE_IF_WRITTEN = "SELECT palisade_share($1, $2, $3, $4) WHERE pg_current_xact_id_if_assigned() IS NOT NULL";

/** @type {import("./fence.js").Driver} */
export const postgres = {
  name: "postgres",

  /** @param {PgClient} db */
  async install(db, sql) {
    await db.query(sql);
  },

  /** @param {PgClient} db */
  async call(db, step, key) {
    // A savepoint fails outside a transaction.
    if (step !== "claim") await db.query("SAVEPOINT palisade_check; RELEASE SAVEPOINT palisade_check");
    await db.query(`SELECT palisade_${step}($1, $2, $3, $4)`, key);
  },

  /** @param {PgPool} pool */
  wrap(pool, holder) {
    if (typeof pool?.totalCount !== "number") throw badArgument("a fence for PostgreSQL wraps a Pool of the package pg");
    /** @param {{ isForOneStatement?: boolean }} [options] */
    const borrow = async (options) => wrapClient(pool, await pool.connect(), holder, options);
    /** @param {string | PgConfig} config @param {unknown[]} [values] */
    const queryOnce = async (config, values) => {
      const client = await borrow({ isForOneStatement: true });
      try {
        return await new Promise((resolve, reject) => {
          client.query(config, values, (error, result) => error ? reject(error) : resolve(result));
        });
      } finally {
        client.release();
      }
    };
    return facadeOf(pool, {
      connect: (/** @type {Callback=} */ callback) => deliver(borrow(), callback, (client) => [client, client.release]),
      /** @param {string | PgConfig} config @param {unknown[] | Callback} [values] @param {Callback} [callback] */
      query(config, values, callback) {
        if (typeof values === "function") return deliver(queryOnce(config), values);
        return deliver(queryOnce(config, values), callback);
      },
      // The pool belongs to the program, which may wrap it again for its next hold.
      end: (/** @type {Callback=} */ callback) => deliver(Promise.resolve(), callback),
    }, POOL_MEMBERS);
  },
};

/** @param {PgPool} pool @param {PgClient} client @param {(error: Error) => void} onError @returns {import("./guard.js").Link} */
function linkTo(pool, client, onError = () => {}) {
  // A newer holder can end this session. Without a listener, that would end the process.
  client.on("error", onError);
  return {
    send: (sql) => client.query(sql),
    share: async (key) => (await client.query(SHARE, key)).rows.length > 0,
    shareIfWritten: (key) => client.query(SHARE_IF_WRITTEN, key),
    async claim(key) {
      await client.query("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE");
      await postgres.call(client, "claim", key);
      await client.query("COMMIT");
    },
    release(isBroken) {
      if (!isBroken) client.off("error", onError);
      client.release(isBroken);
    },
    borrowAnother: async () => linkTo(pool, await pool.connect()),
  };
}

/**
 * @param {PgPool} pool @param {PgClient} client @param {import("./holder.js").Holder} holder
 * @param {{ isForOneStatement?: boolean }} [options]
 */
function wrapClient(pool, client, holder, options) {
  /** @type {Guard} */
  const guard = new Guard(holder, linkTo(pool, client, (error) => guard.markBroken(error)), options);
  return facadeOf(client, {
    /** @param {string | PgConfig} config @param {unknown[] | Callback} [values] @param {Callback} [callback] */
    query(config, values, callback) {
      if (config === null || config === undefined) throw new TypeError("the query is null or undefined");
      if (typeof values === "function") return query(client, guard, config, undefined, values);
      return query(client, guard, config, values, callback);
    },
    /** @param {boolean | Error} [shouldDestroy] */
    release: (shouldDestroy) => void (shouldDestroy ? guard.destroy() : guard.release()),
    end: (/** @type {Callback=} */ callback) => deliver(Promise.resolve(guard.destroy()), callback),
  }, CLIENT_MEMBERS);
}

/** @param {unknown} text */
function describe(text) {
  if (typeof text !== "string") throw refusal("a query without a text", "Give it the property `text`.");
  return classify("postgres", text);
}

/** @param {PgClient} client @param {Guard} guard @param {any} config @param {unknown[]} [values] @param {Callback} [callback] */
function query(client, guard, config, values, callback) {
  if (typeof config.submit === "function") return submit(client, guard, config, callback);
  // The statement is sent later, and the program may change its objects meanwhile. The properties of a template can be getters.
  /** @type {PgConfig} */
  const copy = typeof config === "string" ? { text: config } : { ...config, text: config.text, name: config.name };
  const given = values ?? config.values;
  copy.values = Array.isArray(given) ? [...given] : given;
  copy.callback = undefined;
  return deliver(guard.run(() => describe(copy.text), () => client.query(copy)), callback ?? config.callback);
}

/**
 * Runs an object that speaks the protocol itself, such as a cursor, a stream or COPY. It ends only after the guard's commit.
 * @param {PgClient} client @param {Guard} guard @param {PgSubmittable} submittable @param {Callback} [callback]
 */
function submit(client, guard, submittable, callback) {
  const { handleError, handleReadyForQuery } = submittable;
  if (!handleError || !handleReadyForQuery) throw refusal("this kind of query object", "Pass a text and its values.");
  if (callback) submittable.callback ??= callback;
  const cursor = submittable.cursor ?? submittable;
  const wasClosed = watchClose(cursor);
  /** @type {"waiting" | "complete" | "failed"} */
  let state = "waiting";
  /** @returns {Promise<void>} */
  const perform = () =>
    new Promise((resolve, reject) => {
      // A cursor that was closed before its turn would stay open forever.
      if (wasClosed()) return resolve();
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
    if (state === "complete" && !error) process.nextTick(() => submittable.handleReadyForQuery(client.connection));
    // A cursor answers an error with a message to the server, which would confuse the driver after a failed commit.
    if (state === "complete" && error) guard.markBroken(error);
    if (state !== "failed" && error) process.nextTick(() => submittable.handleError(error, client.connection));
  };
  guard.run(() => describe(cursor.text), perform).then(() => finish(), finish);
  return submittable;
}

/** Returns a function that tells whether the program has closed the cursor. @param {PgCursor} cursor */
function watchClose(cursor) {
  const { close } = cursor;
  let wasClosed = false;
  if (typeof close === "function") {
    cursor.close = (...values) => {
      wasClosed = true;
      return close.apply(cursor, values);
    };
  }
  return () => wasClosed;
}
