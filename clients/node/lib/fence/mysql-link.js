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

/** The readers of Aurora set only `innodb_read_only`. */
const IS_REPLICA = `SELECT 1 FROM DUAL
  WHERE concat(@@global.read_only) NOT IN ('0', 'OFF') OR concat(@@global.innodb_read_only) NOT IN ('0', 'OFF')`;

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
  /** The outcome of the latest `restore`. @type {Promise<Error | null> | undefined} */
  let restored;
  /** @param {unknown} breakage */
  const giveBack = (breakage) => {
    if (!breakage) connection.off("error", onError);
    lender.takeBack(connection, breakage);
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
      if (link.mustRestore) restored = restoreSession(connection, onError);
      link.mustRestore = false;
    },
    release(breakage) {
      if (!breakage) link.restore?.();
      // The next borrower must not get a connection that is about to be closed.
      return restored && !breakage ? restored.then(giveBack) : giveBack(breakage);
    },
    borrowAnother: async () => linkTo(lender, await lender.lend()),
  };
  return link;
}

/**
 * Removes the token from the session, and resolves with the error if that fails. The driver sends statements in order, so later
 * ones don't have to wait for the result: after a failure, the socket is closed before the driver can send them with the token.
 * @param {MysqlConnection} connection @param {(error: Error) => void} onError @returns {Promise<Error | null>}
 */
function restoreSession(connection, onError) {
  return new Promise((resolve) => {
    queryVerbatim(connection, { sql: RESTORE_SESSION }, (error) => {
      if (!error || isClosing(error)) return resolve(null);
      resolve(error);
      onError(error);
      // Unlike `connection.destroy`, this makes the driver fail the statements in its queue.
      (connection._socket ?? connection.stream)?.destroy(new Error(`could not remove the fencing token: ${error.message}`));
    });
  });
}

/**
 * Returns whether the driver is closing the connection anyway. Interrupting that would fail the `end` of its pool.
 * @param {Error & { fatal?: boolean, code?: string }} error
 */
function isClosing({ fatal, code }) {
  return fatal || String(code).startsWith("PROTOCOL_ENQUEUE_AFTER_");
}

/** A claim may not fail there, because its procedure's owner can ignore read_only. @param {MysqlConnection} connection */
async function isReplica(connection) {
  return (await send(connection, IS_REPLICA)).length > 0;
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
