// @ts-check
// Connects a fence to the driver pg.

import { badArgument } from "../errors.js";
import { bound, outsideBlocks } from "../scope.js";
import { followed } from "./binding.js";
import { cached, called, deliver, facadeOf, listenerMethods } from "./facade.js";
import { Guard } from "./guard.js";
import { pgPoolLender, singleLender } from "./lenders.js";
import { wrapPgModule } from "./modules.js";
import { claimArguments, linkTo, listenInTests, qualified, REQUIRE_TRANSACTION } from "./postgres-link.js";
import { bindArguments, query } from "./postgres-query.js";
import { UNBORROWED } from "./unborrowed.js";

/** @import { Binding, Holds } from "./binding.js" */
/** @import { Callback, PgClient, PgPool, Turns } from "./drivers.d.ts" */

const FENCES_DDL = `SELECT 1 FROM pg_catalog.pg_event_trigger JOIN pg_catalog.pg_proc AS f ON f.oid = evtfoid
  WHERE proname = 'palisade_check_ddl' AND evtenabled IN ('A', 'O')`;
const UNFENCED_DDL = "palisade: DDL is not fenced, so a stale job could still drop or alter these tables; " +
  "`palisade fence status` says how a superuser can change that";

/** @type {import("./fence.js").Driver} */
export const postgres = {
  name: "postgres",
  coreOf: (pool) => pool,
  wrapModule: wrapPgModule,

  /** @param {PgClient} db */
  async install(db, sql) {
    await db.query(sql);
  },

  protect: (db, protection) => setRule(db, "palisade_fence_tables", protection),
  report: (db, protection) => setRule(db, "palisade_report_tables", protection),

  /** @param {PgClient} db */
  async unprotect(db, tables) {
    await db.query(`SELECT ${await qualified(db, "palisade_unprotect_tables", {})}($1)`, [tables]);
  },

  /** @param {PgClient} db */
  async call(db, step, key, notes) {
    if (step !== "claim") await db.query(REQUIRE_TRANSACTION);
    const values = step === "share" ? "$1, $2, $3, $4" : claimArguments(notes);
    await db.query(`SELECT ${await qualified(db, `palisade_${step}`, notes)}(${values})`, key);
  },

  wrap(db, binding, create) {
    const isPool = typeof db.totalCount === "number";
    if (!isPool && (!db.connectionParameters || db.release)) {
      throw badArgument("a fence for PostgreSQL wraps the module pg, a Pool, or a Client that belongs to no pool");
    }
    listenInTests(/** @type {PgPool} */ (binding.pool));
    if (isPool) return wrapPool(/** @type {PgPool} */ (binding.pool), binding);
    return wrapSingle(/** @type {PgClient} */ (binding.pool), binding, create);
  },
};

/** @param {PgClient} db @param {string} name @param {import("./fence.js").Protection} protection */
async function setRule(db, name, { tables, cluster, patterns, roles }) {
  const groups = patterns.filter((pattern) => !pattern.endsWith("*")).map((name) => `${name}/shards`);
  listenInTests(db);
  await db.query(`SELECT ${await qualified(db, name, {})}($1, $2, $3, $4)`, [tables, cluster, [...patterns, ...groups], roles]);
  if ((await db.query(FENCES_DDL))?.rows?.length === 0) console.warn(UNFENCED_DDL);
}

/** @param {PgPool} pool @param {Binding} binding */
function wrapPool(pool, binding) {
  // Kysely recognizes a new connection by its identity.
  const wrapperOf = cached((/** @type {PgClient} */ client) => wrapClient(client, binding));
  /** @param {PgClient} client */
  const lend = (client) => {
    // With a constant hold, a released client stays released, even if the pool lends its connection again.
    const wrapper = binding.isConstant ? wrapClient(client, binding) : wrapperOf(client);
    return wrapper.lend(new Guard(linkTo(pgPoolLender(pool), client)));
  };
  return facadeOf(pool, {
    ...listenerMethods(pool, (value) => typeof value?.query === "function" ? wrapperOf(value).facade : value),
    /** @param {Callback} [callback] */
    connect(callback) {
      const lending = outsideBlocks(() => pool.connect()).then(lend);
      if (!callback) return lending;
      deliver(lending, (error, client) => callback(error, client, /** @type {PgClient=} */ (client)?.release ?? (() => {})));
    },
    /** @param {any[]} given */
    query(...given) {
      const holds = binding.holds();
      const [config, values, callback] = bindArguments(given);
      if (holds.length === 0) return outsideBlocks(() => pool.query(...given));
      if (typeof values === "function") return deliver(followed(holds, queryOnce(pool, holds, config)), values);
      return deliver(followed(holds, queryOnce(pool, holds, config, values)), callback);
    },
    // With a constant hold, the program may wrap the pool again for its next hold.
    end: (/** @type {Callback=} */ done) => binding.isConstant ? deliver(Promise.resolve(), done) : pool.end(bound(done)),
  });
}

/** @param {PgPool} pool @param {Holds} holds @param {unknown} config @param {unknown[]} [values] */
async function queryOnce(pool, holds, config, values) {
  const client = await outsideBlocks(() => pool.connect());
  const guard = new Guard(linkTo(pgPoolLender(pool), client), { isForOneStatement: true });
  try {
    const [result] = await called((done) => query({ client, guard, holds }, config, values, done));
    return result;
  } finally {
    guard.release();
  }
}

/** @param {PgClient} client @param {Binding} binding @param {() => Turns} guardOf */
function fencedMethods(client, binding, guardOf) {
  return {
    ...listenerMethods(client),
    /** @param {[any, any?, any?]} given */
    query(...given) {
      const holds = binding.holds();
      const guard = guardOf();
      const [config, values, callback] = bindArguments(given);
      if (guard.stepAside(holds)) return client.query(...given);
      if (typeof values === "function") return query({ client, guard, holds }, config, undefined, values);
      return query({ client, guard, holds }, config, values, callback);
    },
    ...(client.getTransactionStatus && {
      getTransactionStatus() {
        const guard = guardOf();
        return guard instanceof Guard && guard.isBeginDeferred ? "T" : client.getTransactionStatus?.();
      },
    }),
  };
}

/** Wraps a client that belongs to no pool. @param {PgClient} client @param {Binding} binding @param {() => PgClient} [create] */
function wrapSingle(client, binding, create) {
  const lender = singleLender(client, create, (each) => void (each._ending || each.end(() => {})));
  const guard = new Guard(linkTo(lender, client));
  /** @type {PgClient} */
  const facade = facadeOf(client, {
    ...fencedMethods(client, binding, () => guard),
    /** Newer versions of pg give the caller the client itself. @param {Callback} [callback] */
    connect(callback) {
      /** @param {unknown} result */
      const translate = (result) => result === client ? facade : result;
      const done = callback &&
        bound((/** @type {Error} */ error, /** @type {unknown} */ result) => callback(error, translate(result)));
      return outsideBlocks(() => client.connect(/** @type {Callback=} */ (done)))?.then(translate);
    },
    /** @param {Callback} [callback] */
    end(callback) {
      const ending = client.end(bound(callback));
      guard.destroy();
      return ending;
    },
  });
  return facade;
}

/** @param {PgClient} client @param {Binding} binding */
function wrapClient(client, binding) {
  /** @type {Turns} */
  let guard = UNBORROWED;
  const own = {
    ...fencedMethods(client, binding, () => guard),
    release: (/** @type {unknown} */ reason) => client.release(reason),
    /** @param {Callback} [callback] */
    end(callback) {
      if (guard instanceof Guard) guard.destroy();
      return binding.isConstant ? deliver(Promise.resolve(), callback) : client.end(bound(callback));
    },
  };
  const facade = facadeOf(client, own);
  /** @param {Guard} next */
  const lend = (next) => {
    guard = next;
    own.release = (reason) => void (reason ? next.destroy(reason instanceof Error ? reason : undefined) : next.release());
    return facade;
  };
  return { facade, lend };
}
