// @ts-check
// Connects a fence to the drivers mysql and mysql2. sql/mysql.sql compares the tokens.
//
// The promises of mysql2 are a layer above its callbacks. So this wraps the callbacks, and lets mysql2 add that layer again.

import { Buffer } from "node:buffer";
import { badArgument } from "../errors.js";
import { refusal } from "./errors.js";
import { called, deliver, facadeOf } from "./facade.js";
import { Guard } from "./guard.js";
import { Command } from "./mysql-command.js";
import { classify } from "./statements.js";

/** @import { Callback, MysqlConnection, MysqlOptions, MysqlPool } from "./drivers.d.ts" */
/** @import { Holder } from "./holder.js" */
/** @typedef {"query" | "execute"} Method */
/** @typedef {(method: Method, options: MysqlOptions, command: Command) => Promise<unknown[]>} Runner */
/** @typedef {(sql: any, values?: unknown, callback?: Callback) => Command} StatementMethod */

const FORMAT_MEMBERS = ["config", "escape", "escapeId", "format"];
// The layer of promises needs the members with an underscore.
const POOL_MEMBERS = [...FORMAT_MEMBERS, "_closed"];
const CONNECTION_MEMBERS = [
  ...[...FORMAT_MEMBERS, "threadId", "state", "ping", "pause", "resume", "unprepare"],
  ...["_resolveNamedPlaceholders", "_statements"],
];

/** @type {import("./fence.js").Driver} */
export const mysql = {
  name: "mysql",

  async install(db, sql) {
    const core = coreOf(db);
    const connection = core.getConnection ? await connectionOf(core) : core;
    // Only the program `mysql` understands DELIMITER. A driver needs one statement at a time.
    const statements = sql.split("DELIMITER //")[1].split(/\/\/\r?\n/).slice(0, -1);
    try {
      for (const statement of statements) await send(connection, statement);
    } finally {
      if (connection !== core) connection.release();
    }
  },

  async call(db, step, [cluster, lock, slot, token]) {
    // Hex means the same with each SQL mode and each `queryFormat`.
    const name = `_utf8mb4 X'${Buffer.from(lock).toString("hex")}'`;
    await send(coreOf(db), `CALL palisade_${step}(X'${Buffer.from(cluster).toString("hex")}', ${name}, ${slot}, ${token})`);
  },

  wrap(pool, holder) {
    if (typeof pool?.getConnection !== "function") throw badArgument("a fence for MySQL wraps a pool of mysql or mysql2");
    const core = coreOf(pool);
    return core === pool ? wrapPool(pool, holder) : wrapPool(core, holder).promise(pool.Promise);
  },
};

/** Returns the object with callbacks behind a pool or a connection of mysql2/promise. @param {any} db */
function coreOf(db) {
  return db.Promise ? db.connection ?? db.pool : db;
}

/** @param {MysqlPool} pool @returns {Promise<MysqlConnection>} */
async function connectionOf(pool) {
  const [connection] = await called((done) => pool.getConnection(done));
  return connection;
}

/** @param {MysqlConnection} connection @param {string} sql @returns {Promise<unknown[]>} */
async function send(connection, sql) {
  const [rows] = await called((done) => queryVerbatim(connection, { sql }, done));
  return rows;
}

/**
 * Sends exactly this text. The driver would otherwise look for placeholders again, also in the values that it has inserted.
 * @param {Pick<MysqlConnection, "query"> & Partial<MysqlConnection>} connection @param {MysqlOptions} options
 * @param {Callback} [callback]
 */
function queryVerbatim(connection, options, callback) {
  const own = Object.getOwnPropertyDescriptor(connection, "format");
  connection.format = (sql) => sql;
  try {
    return connection.query({ ...options, values: [], namedPlaceholders: false }, callback);
  } finally {
    if (own) Object.defineProperty(connection, "format", own);
    else delete connection.format;
  }
}

/** @param {MysqlPool} pool @param {Holder} holder @returns {Pick<MysqlPool, "promise">} */
function wrapPool(pool, holder) {
  /** @param {{ isForOneStatement?: boolean }} [options] */
  const borrow = async (options) => new Borrowed(pool, await connectionOf(pool), holder, options);
  /** @type {Runner} */
  const runOnce = async (method, options, command) => {
    const borrowed = await borrow({ isForOneStatement: true });
    try {
      return await borrowed.run(method, options, command);
    } finally {
      await borrowed.guard.release();
    }
  };
  const facade = facadeOf(pool, {
    ...statementMethods(pool, runOnce),
    getConnection: (/** @type {Callback=} */ callback) => deliver(borrow().then(wrapConnection), callback),
    releaseConnection: (/** @type {MysqlConnection} */ connection) => connection.release(),
    // The pool belongs to the program, which may wrap it again for its next hold.
    end: (/** @type {Callback=} */ callback) => void deliver(Promise.resolve(), callback),
    ...(pool.promise && { promise: (/** @type {PromiseConstructor=} */ Promises) => pool.promise.call(facade, Promises) }),
  }, POOL_MEMBERS);
  return facade;
}

/** @param {Borrowed} borrowed */
function wrapConnection(borrowed) {
  const { connection, guard } = borrowed;
  const methods = statementMethods(connection, (method, options, command) => borrowed.run(method, options, command));
  /** @type {(sql: string) => (options?: object, callback?: Callback) => Command} */
  const control = (sql) => (options, callback) =>
    typeof options === "function" ? methods.query(sql, options) : methods.query({ ...options, sql }, callback);
  /** @type {ReturnType<typeof statementMethods>} */
  const facade = facadeOf(connection, {
    ...methods,
    beginTransaction: control("START TRANSACTION"),
    commit: control("COMMIT"),
    rollback: control("ROLLBACK"),
    release: () => void guard.release(),
    end: (/** @type {Callback=} */ callback) => void deliver(guard.release(), callback),
    destroy: () => guard.destroy(),
    ...(/** @type {Partial<MysqlConnection>} */ (connection).prepare && {
      /** @type {MysqlConnection["prepare"]} */
      prepare: (options, callback) => prepare(facade, connection, options, callback),
    }),
    ...(connection.promise && {
      promise: (/** @type {PromiseConstructor=} */ Promises) => connection.promise.call(facade, Promises),
    }),
  }, CONNECTION_MEMBERS);
  return facade;
}

/** Returns `query`, and `execute` if the driver has it. @param {Partial<MysqlPool | MysqlConnection>} base @param {Runner} run */
function statementMethods(base, run) {
  /** @type {(method: Method) => StatementMethod} */
  const start = (method) => (sql, values, callback) => {
    if (typeof sql?.emit === "function") throw refusal("a query object of createQuery", "Pass its text and values instead.");
    const options = typeof sql === "object" ? { ...sql, sql: sql.sql, values: sql.values } : { sql };
    if (values !== undefined && typeof values !== "function") options.values = values;
    if (typeof options.sql !== "string") throw new TypeError("the SQL must be a string");
    return new Command(options, typeof values === "function" ? /** @type {Callback} */ (values) : callback).start((command) =>
      run(method, options, command)
    );
  };
  return { query: start("query"), ...(base.execute && { execute: start("execute") }) };
}

/**
 * The driver caches a prepared statement by its options, so `execute` finds it again.
 * @param {{ execute?: StatementMethod }} facade @param {MysqlConnection} connection @param {string | MysqlOptions} options
 * @param {Callback} callback
 */
function prepare(facade, connection, options, callback) {
  /** @param {Record<string, unknown>[]} results */
  const toStatement = ([{ query, columns, parameters }]) => [{
    query,
    columns,
    parameters,
    /** @param {unknown} values @param {Callback} [done] */
    execute: (values, done) => /** @type {StatementMethod} */ (facade.execute)(options, values, done),
    close: () => void connection.unprepare(options),
  }];
  deliver(called((done) => connection.prepare(options, done)), callback, toStatement);
}

/**
 * @param {MysqlPool} pool @param {MysqlConnection} connection @param {(error: Error) => void} onError
 * @returns {import("./guard.js").Link}
 */
function linkTo(pool, connection, onError = () => {}) {
  connection.on("error", onError);
  return {
    send: (sql) => send(connection, sql),
    share: (key) => mysql.call(connection, "share", key).then(() => true),
    // Only a claim outside a transaction can end the sessions of earlier holders.
    claim: (key) => mysql.call(connection, "claim", key).then(() => send(connection, "COMMIT")),
    release(isBroken) {
      if (isBroken) return connection.destroy();
      connection.off("error", onError);
      connection.release();
    },
    borrowAnother: async () => linkTo(pool, await connectionOf(pool)),
  };
}

/** A connection of the pool with its guard. */
class Borrowed {
  /**
   * @param {MysqlPool} pool @param {MysqlConnection} connection @param {Holder} holder
   * @param {{ isForOneStatement?: boolean }} [options]
   */
  constructor(pool, connection, holder, options) {
    this.connection = connection;
    this.guard = new Guard(holder, linkTo(pool, connection, (error) => this.guard.markBroken(error)), options);
  }

  /** @param {Method} method @param {MysqlOptions} options @param {Command} command */
  run(method, options, command) {
    const { connection, guard } = this;
    if (method === "execute") {
      const copy = { ...options, values: Array.isArray(options.values) ? [...options.values] : options.values };
      const execute = (/** @type {Callback=} */ done) => connection.execute(copy, done);
      return guard.run(() => classify("mysql", copy.sql), () => command.follow(connection, execute));
    }
    const sql = connection.format(options.sql, options.values, options.namedPlaceholders);
    command.sql = sql;
    const query = (/** @type {Callback=} */ done) => queryVerbatim(connection, { ...options, sql }, done);
    return guard.run(() => this.#describe(options.sql, sql), () => command.follow(connection, query));
  }

  /** Classifies the text with its values, because a value can be raw SQL. @param {string} template @param {string} sql */
  async #describe(template, sql) {
    const result = classify("mysql", sql);
    if (result.kind !== "refused" || classify("mysql", template).kind === "refused") return result;
    // The driver escapes values with backslashes. If the server reads them as escapes, "it's; here" is only a value.
    const rows = await send(this.connection, String.raw`SELECT 1 FROM DUAL WHERE char_length('\\') = 1`);
    return classify("mysql", sql, { hasEscapes: rows.length > 0 });
  }
}
