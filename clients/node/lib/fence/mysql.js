// @ts-check
// Connects a fence to the drivers mysql and mysql2.
//
// The promises of mysql2 are a layer above its callbacks. So this wraps the callbacks, and lets mysql2 add that layer again.

import { badArgument } from "../errors.js";
import { bound, outsideBlocks } from "../scope.js";
import { followed } from "./binding.js";
import { bindEvents, cached, called, deliver, facadeOf, listenerMethods } from "./facade.js";
import { Guard } from "./guard.js";
import { mysqlPoolLender, singleLender } from "./lenders.js";
import { wrapMysqlModule } from "./modules.js";
import { Command } from "./mysql-command.js";
import { call, linkTo, queryVerbatim, send } from "./mysql-link.js";
import { protect } from "./mysql-triggers.js";
import { classify } from "./statements.js";
import { UNBORROWED } from "./unborrowed.js";

/** @import { Binding, Holds } from "./binding.js" */
/** @import { Callback, MysqlConnection, MysqlOptions, MysqlPool, Turns } from "./drivers.d.ts" */
/** @typedef {{ method: string, command: Command, holds: Holds }} Statement */

/** @type {import("./fence.js").Driver} */
export const mysql = {
  name: "mysql",
  coreOf,
  wrapModule: wrapMysqlModule,
  call: (db, step, key, notes) => call(coreOf(db), step, key, notes),
  protect: (db, protection) => withConnection(db, (connection) => protect(connection, protection)),

  async install(db, sql) {
    // Only the program `mysql` understands DELIMITER. A driver needs one statement at a time.
    const statements = sql.split("DELIMITER //")[1].split(/\/\/\r?\n/).slice(0, -1);
    await withConnection(db, async (connection) => {
      for (const statement of statements) await send(connection, statement);
    });
  },

  wrap(db, binding, create) {
    const core = /** @type {any} */ (binding.pool);
    if (!core.getConnection && (!core.beginTransaction || core._pool)) {
      throw badArgument("a fence for MySQL wraps the module mysql or mysql2, a pool, or a connection that belongs to no pool");
    }
    const facade = core.getConnection ? wrapPool(core, binding) : wrapSingle(core, binding, create);
    return coreOf(db) === db ? facade : facade.promise(db.Promise);
  },
};

/** Returns the object with callbacks behind a pool or a connection of mysql2/promise. @param {any} db */
function coreOf(db) {
  return db.Promise ? db.connection ?? db.pool : db;
}

/** @param {unknown} db @param {(connection: MysqlConnection) => Promise<void>} work */
async function withConnection(db, work) {
  const core = coreOf(db);
  if (!core.getConnection) return await work(core);
  const connection = await mysqlPoolLender(core).lend();
  await work(connection).finally(() => connection.release());
}

/** @param {MysqlPool} pool @param {Binding} binding */
function wrapPool(pool, binding) {
  // Kysely recognizes a new connection by its identity.
  const wrapperOf = cached((/** @type {MysqlConnection} */ connection) => wrapConnection(connection, binding));
  /** @param {MysqlConnection} connection */
  const lend = (connection) => {
    // With a constant hold, a released connection stays released, even if the pool lends it again.
    const wrapper = binding.isConstant ? wrapConnection(connection, binding) : wrapperOf(connection);
    return wrapper.lend(new Guard(linkTo(mysqlPoolLender(pool), connection)));
  };
  return facadeOf(pool, {
    ...listenerMethods(pool, (value) => typeof value?.query === "function" ? wrapperOf(value).facade : value),
    ...methodsOf(pool, ["query", "execute"], (method, given) => {
      const holds = binding.holds();
      if (holds.length === 0) return callPlainly(pool, method, given);
      return Command.start(given, (command) => followed(holds, runOnce(pool, { method, command, holds })));
    }),
    /** @param {Callback} [callback] */
    getConnection(callback) {
      if (!callback) return mysqlPoolLender(pool).lend().then(lend);
      const done = bound(callback);
      outsideBlocks(() => pool.getConnection((error, connection) => error ? done(error) : done(null, lend(connection))));
    },
    releaseConnection: (/** @type {MysqlConnection} */ connection) => connection.release(),
    // With a constant hold, the program may wrap the pool again for its next hold.
    end: (/** @type {Callback=} */ done) => binding.isConstant ? void deliver(Promise.resolve(), done) : pool.end(bound(done)),
  });
}

/**
 * Wraps a connection that belongs to no pool.
 * @param {MysqlConnection} connection @param {Binding} binding @param {() => MysqlConnection} [create]
 */
function wrapSingle(connection, binding, create) {
  const lender = singleLender(connection, create, (each) => each.destroy());
  const guard = new Guard(linkTo(lender, connection));
  const own = {
    release: undefined,
    connect: (/** @type {unknown[]} */ ...given) => void callPlainly(connection, "connect", given),
    /** @param {unknown[]} given */
    end(...given) {
      const values = given.map(bound);
      Promise.resolve(guard.release()).then(() => callPlainly(connection, "end", values));
    },
  };
  return wrapConnection(connection, binding, own).lend(guard);
}

/** @param {MysqlConnection} connection @param {Binding} binding @param {object} own Replaces further members. */
function wrapConnection(connection, binding, own = {}) {
  /** @type {Turns} */
  let guard = UNBORROWED;
  const statements = new OpenStatements();
  const owner = () => guard instanceof Guard ? guard : connection;
  /** @type {MysqlConnection} */
  const facade = facadeOf(connection, {
    ...listenerMethods(connection),
    ...methodsOf(connection, ["query", "execute"], (method, given) => {
      const holds = binding.holds();
      if (guard.stepAside(holds)) return callPlainly(connection, method, given);
      return Command.start(given, (command) => statements.follow(holds, run(connection, guard, { method, command, holds })));
    }),
    ...methodsOf(connection, ["changeUser", "reset"], (method, given) => {
      const holds = binding.holds();
      if (guard.stepAside(holds)) return callPlainly(connection, method, given);
      const callback = typeof given.at(-1) === "function" ? given.pop() : undefined;
      const perform = () => called((done) => callPlainly(connection, method, [...given, done]));
      deliver(guard.run(holds, describe("ROLLBACK"), perform), callback, (results) => results ?? []);
    }),
    ...methodsOf(connection, ["ping", "statistics"], (method, given) => callPlainly(connection, method, given)),
    ...methodsOf(connection, ["prepare"], (_, [options, callback]) => prepare(facade, connection, options, callback)),
    release: () => void owner().release(),
    end: (/** @type {Callback=} */ callback) => void deliver(Promise.resolve(owner().release()), callback),
    destroy() {
      owner().destroy();
      statements.drop();
    },
    ...own,
  });
  /** @param {Guard} next */
  const lend = (next) => {
    guard = next;
    return facade;
  };
  return { facade, lend };
}

/** The driver never ends the statements of a destroyed connection. A run of `once` that waited for them would keep its lock. */
class OpenStatements {
  /** @type {Set<(value: void) => void>} */
  #ends = new Set();

  /** @template T @param {Holds} holds @param {Promise<T>} statement */
  async follow(holds, statement) {
    const ended = new Promise((resolve, reject) => {
      this.#ends.add(resolve);
      statement.then(resolve, reject).then(() => this.#ends.delete(resolve));
    });
    await followed(holds, ended);
    return await statement;
  }

  drop() {
    for (const end of this.#ends) end();
  }
}

/**
 * Replaces those of the methods that the driver has.
 * @param {object} base @param {string[]} names @param {(method: string, given: any[]) => unknown} replacement
 */
function methodsOf(base, names, replacement) {
  const present = names.filter((name) => name in base);
  return Object.fromEntries(present.map((name) => [name, (/** @type {unknown[]} */ ...given) => replacement(name, given)]));
}

/** @param {any} base @param {string} method @param {unknown[]} given */
function callPlainly(base, method, given) {
  const values = given.map(bound);
  const command = outsideBlocks(() => base[method](...values));
  return typeof given.at(-1) === "function" ? command : bindEvents(command);
}

/**
 * The driver caches a prepared statement by its options, so `execute` finds it again.
 * @param {MysqlConnection} facade @param {MysqlConnection} connection @param {string | MysqlOptions} options
 * @param {Callback} callback
 */
function prepare(facade, connection, options, callback) {
  const own = {
    execute: (/** @type {unknown[]} */ ...given) => facade.execute(options, ...given),
    close: () => void connection.unprepare(options),
  };
  deliver(called((done) => connection.prepare(options, done)), callback, ([statement]) => [facadeOf(statement, own)]);
}

/** @param {MysqlPool} pool @param {Statement} statement */
async function runOnce(pool, statement) {
  const connection = await mysqlPoolLender(pool).lend();
  const guard = new Guard(linkTo(mysqlPoolLender(pool), connection), { isForOneStatement: true });
  try {
    return await run(connection, guard, statement);
  } finally {
    await guard.release();
  }
}

/** @param {MysqlConnection} connection @param {Turns} guard @param {Statement} statement */
function run(connection, guard, { method, command, holds }) {
  const { options } = command;
  if (method === "execute") {
    const copy = { ...options, values: Array.isArray(options.values) ? [...options.values] : options.values };
    const execute = (/** @type {Callback=} */ done) => connection.execute(copy, done);
    return guard.run(holds, describe(copy.sql), () => command.follow(connection, execute));
  }
  const sql = connection.format(options.sql, options.values, options.namedPlaceholders);
  command.sql = sql;
  const query = (/** @type {Callback=} */ done) => queryVerbatim(connection, { ...options, sql }, done);
  return guard.run(holds, describeFormatted(connection, options.sql, sql), () => command.follow(connection, query));
}

/** @param {string} text @param {{ hasEscapes?: boolean }} [options] */
function describe(text, options) {
  const { kind, commits } = classify("mysql", text, options);
  return { kind, commits, text };
}

/**
 * Classifies the text with its values, because a value can be raw SQL.
 * @param {MysqlConnection} connection @param {string} template @param {string} sql
 */
function describeFormatted(connection, template, sql) {
  const result = describe(sql);
  if (result.kind !== "refused" || describe(template).kind === "refused") return result;
  // The driver escapes values with backslashes. If the server reads them as escapes, "it's; here" is only a value.
  return async () => {
    const rows = await send(connection, String.raw`SELECT 1 FROM DUAL WHERE char_length('\\') = 1`);
    return describe(sql, { hasEscapes: rows.length > 0 });
  };
}
