// @ts-check
// Sends the statements of the fence itself to MySQL. sql/mysql.sql compares the tokens.

import { Buffer } from "node:buffer";
import { onReplica } from "./errors.js";
import { called } from "./facade.js";

/** @import { Callback, Lender, Link, MysqlConnection, MysqlOptions } from "./drivers.d.ts" */
/** @import { Key, Notes } from "./holder.js" */

/** The flags in the status that the server sends with each result. */
const IN_TRANSACTION = 1;
const AUTOCOMMIT = 2;
const IN_READ_ONLY_TRANSACTION = 0x2000;

/** Turns off MariaDB's idle timeout if the fence has set it. The new writer ID makes the triggers ignore earlier checks. */
const RESTORE_SESSION = `SET /*M! SESSION idle_write_transaction_timeout = CAST(IF(
  @palisade_set_timeout AND @@idle_write_transaction_timeout = 30, 0, @@idle_write_transaction_timeout) AS UNSIGNED), */
  @palisade_set_timeout = NULL, @palisade_writer = uuid()`;

/** @param {Lender<MysqlConnection>} lender @param {MysqlConnection} connection @returns {Link} */
export function linkTo(lender, connection) {
  /** @param {Error} error */
  const onError = (error) => link.onError?.(error);
  connection.on("error", onError);
  /** @type {(step: "claim" | "share", key: Key, notes?: Notes) => Promise<void>} */
  const present = (step, key, notes) => {
    link.mustRestore = true;
    return call(connection, step, key, notes);
  };
  /** @type {Link} */
  const link = {
    commitsImplicitly: true,
    lender,
    // Asking costs a round trip. A program can keep a transaction on the pool itself only if that has one connection.
    mayBeInTransaction: lender.hasOnlyOne,
    send: (sql) => send(connection, sql),
    async readState() {
      const { serverStatus } = await send(connection, "DO 0");
      return { isInTransaction: Boolean(serverStatus & IN_TRANSACTION), hasAutocommit: Boolean(serverStatus & AUTOCOMMIT) };
    },
    share: (key) => present("share", key).then(() => true),
    beginAndShare: (key, notes) => send(connection, "START TRANSACTION").then(() => link.share(key, notes)),
    async beginClaim(notes) {
      if (!await isReplica(connection)) return true;
      notes.hasMetStandby = true;
      return false;
    },
    finishClaim: (key, notes) => present("claim", key, notes).then(() => send(connection, "COMMIT")),
    claimInside: async (key) => !await readsOnReplica(connection) && await present("claim", key).then(() => true),
    readsOnStandby: () => readsOnReplica(connection),
    // Only a claim outside a transaction can end the sessions of a frozen holder.
    claimsWellInside: ({ isAfterRelease }) => Promise.resolve(Boolean(isAfterRelease)),
    restore() {
      // The driver sends statements in order, so nobody has to wait for this one, or to hear of its failure.
      if (link.mustRestore) send(connection, RESTORE_SESSION).catch(() => {});
      link.mustRestore = false;
    },
    release(breakage) {
      if (!breakage) link.restore?.();
      if (!breakage) connection.off("error", onError);
      lender.takeBack(connection, breakage);
    },
    borrowAnother: async () => linkTo(lender, await lender.lend()),
  };
  return link;
}

/** A claim may not fail there, because its procedure's owner can ignore read_only. @param {MysqlConnection} connection */
async function isReplica(connection) {
  return (await send(connection, "SELECT 1 FROM DUAL WHERE concat(@@global.read_only) NOT IN ('0', 'OFF')")).length > 0;
}

/** Fails unless the transaction itself is READ ONLY, because read_only can end at any time. @param {MysqlConnection} connection */
async function readsOnReplica(connection) {
  if (!await isReplica(connection)) return false;
  if ((await send(connection, "DO 0")).serverStatus & IN_READ_ONLY_TRANSACTION) return true;
  throw onReplica();
}

/** @param {MysqlConnection} connection @param {import("./fence.js").Step} step @param {Key} key @param {Notes} notes */
export async function call(connection, step, [cluster, lock, slot, token], notes = {}) {
  if (step === "claim" && notes.isAfterRelease) await send(connection, `SET @palisade_after_release = ${token}`);
  await send(connection, `CALL palisade_${step}(${hex(cluster)}, _utf8mb4 ${hex(lock)}, ${slot}, ${token})`);
}

/** Hex means the same with each SQL mode and each `queryFormat`. @param {string} text */
export function hex(text) {
  return `X'${Buffer.from(text).toString("hex")}'`;
}

/** @param {MysqlConnection} connection @param {string} sql @returns {Promise<any>} */
export async function send(connection, sql) {
  const [rows] = await called((done) => queryVerbatim(connection, { sql }, done));
  return rows;
}

/**
 * Sends exactly this text. The driver would otherwise look for placeholders again, also in the values that it has inserted.
 * @param {Pick<MysqlConnection, "query"> & Partial<MysqlConnection>} connection @param {MysqlOptions} options
 * @param {Callback} [callback]
 */
export function queryVerbatim(connection, options, callback) {
  const own = Object.getOwnPropertyDescriptor(connection, "format");
  connection.format = (sql) => sql;
  try {
    return connection.query({ ...options, values: [], namedPlaceholders: false }, callback);
  } finally {
    if (own) Object.defineProperty(connection, "format", own);
    else delete connection.format;
  }
}
