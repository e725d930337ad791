// @ts-check
// Gets connections from the pools of the drivers, or opens them for a connection that has no pool.

import { outsideBlocks } from "../scope.js";
import { cached, called } from "./facade.js";

/** @import { Lender, MysqlConnection, MysqlPool, PgClient, PgPool } from "./drivers.d.ts" */

/** @type {(pool: PgPool) => Lender<PgClient>} */
export const pgPoolLender = cached((pool) => ({
  hasOnlyOne: pool.options?.max === 1,
  isFull: () => pool.totalCount - pool.idleCount + pool.waitingCount >= (pool.options?.max ?? Infinity),
  lend: () => outsideBlocks(() => pool.connect()),
  takeBack: (client, breakage) => outsideBlocks(() => breakage ? discard(client, breakage) : client.release(breakage)),
}));

/**
 * The pool adds its error listener even to a connection that it discards, and PgBouncer reports an ended session twice.
 * The second error would end a program that has no listener on the pool.
 * @param {PgClient} client @param {unknown} breakage
 */
function discard(client, breakage) {
  const earlier = client.listeners("error");
  client.release(breakage);
  for (const listener of client.listeners("error")) {
    if (!earlier.includes(listener)) client.off("error", /** @type {() => void} */ (listener));
  }
}

/** @type {(pool: MysqlPool) => Lender<MysqlConnection>} */
export const mysqlPoolLender = cached((pool) => ({
  hasOnlyOne: pool.config?.connectionLimit === 1,
  isFull: () =>
    pool._freeConnections?.length === 0 && (pool._allConnections?.length ?? 0) >= (pool.config?.connectionLimit || Infinity),
  lend: async () => (await called((done) => outsideBlocks(() => pool.getConnection(done))))[0],
  takeBack: (connection, breakage) => outsideBlocks(() => breakage ? connection.destroy() : connection.release()),
}));

/**
 * @template {PgClient | MysqlConnection} Connection
 * @param {Connection} own The program's connection, which stays open unless it is broken.
 * @param {(() => Connection) | undefined} create Makes another one with the same settings.
 * @param {(connection: Connection) => void} close @returns {Lender<Connection>}
 */
export function singleLender(own, create, close) {
  return {
    hasOnlyOne: !create,
    isFull: () => false,
    async lend() {
      if (!create) throw new Error("the settings of this connection are unknown");
      const other = outsideBlocks(create).on("error", () => {});
      await called((done) => outsideBlocks(() => other.connect(done)));
      return /** @type {Connection} */ (other);
    },
    takeBack(connection, breakage) {
      if (breakage || connection !== own) outsideBlocks(() => close(connection));
    },
  };
}
