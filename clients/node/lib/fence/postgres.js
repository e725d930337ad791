// @ts-check
// Connects a fence to the driver pg.

import { badArgument } from "../errors.js";
import { bound, outsideBlocks } from "../scope.js";
import { followed } from "./binding.js";
import { cached, called, deliver, facadeOf, listenerMethods } from "./facade.js";
import { Guard } from "./guard.js";
import { linkTo, qualified, REQUIRE_TRANSACTION } from "./postgres-link.js";
import { bindArguments, query } from "./postgres-query.js";
import { UNBORROWED } from "./unborrowed.js";

/** @import { Binding, Holds } from "./binding.js" */
/** @import { Callback, PgClient, PgPool, Turns } from "./drivers.d.ts" */

/** @type {import("./fence.js").Driver} */
export const postgres = {
  name: "postgres",
  coreOf: (pool) => pool,

  /** @param {PgClient} db */
  async install(db, sql) {
    await db.query(sql);
  },

  /** @param {PgClient} db */
  async protect(db, { tables, cluster, patterns, roles }) {
    const groups = patterns.filter((pattern) => !pattern.endsWith("*")).map((name) => `${name}/shards`);
    const name = await qualified(db, "palisade_fence_tables", {});
    await db.query(`SELECT ${name}($1, $2, $3, $4)`, [tables, cluster, [...patterns, ...groups], roles]);
  },

  /** @param {PgClient} db */
  async call(db, step, key, notes) {
    if (step !== "claim") await db.query(REQUIRE_TRANSACTION);
    await db.query(`SELECT ${await qualified(db, `palisade_${step}`, notes)}($1, $2, $3, $4)`, key);
  },

  wrap(pool, binding) {
    if (typeof pool?.totalCount !== "number") throw badArgument("a fence for PostgreSQL wraps a Pool of the package pg");
    return wrapPool(/** @type {PgPool} */ (binding.pool), binding);
  },
};

/** @param {PgPool} pool @param {Binding} binding */
function wrapPool(pool, binding) {
  // Kysely recognizes a new connection by its identity.
  const wrapperOf = cached((/** @type {PgClient} */ client) => wrapClient(client, binding));
  /** @param {PgClient} client */
  const lend = (client) => {
    // With a constant hold, a released client stays released, even if the pool lends its connection again.
    const wrapper = binding.isConstant ? wrapClient(client, binding) : wrapperOf(client);
    return wrapper.lend(new Guard(linkTo(pool, client)));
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
  const guard = new Guard(linkTo(pool, client), { isForOneStatement: true });
  try {
    const [result] = await called((done) => query({ client, guard, holds }, config, values, done));
    return result;
  } finally {
    guard.release();
  }
}

/** @param {PgClient} client @param {Binding} binding */
function wrapClient(client, binding) {
  /** @type {Turns} */
  let guard = UNBORROWED;
  const own = {
    ...listenerMethods(client),
    /** @param {[any, any?, any?]} given */
    query(...given) {
      const holds = binding.holds();
      const [config, values, callback] = bindArguments(given);
      if (guard.stepAside(holds)) return client.query(...given);
      if (typeof values === "function") return query({ client, guard, holds }, config, undefined, values);
      return query({ client, guard, holds }, config, values, callback);
    },
    ...(client.getTransactionStatus && {
      getTransactionStatus: () => guard instanceof Guard && guard.isBeginDeferred ? "T" : client.getTransactionStatus?.(),
    }),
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
