// @ts-check
// Sends the statements of the fence itself to PostgreSQL. sql/postgres.sql compares the tokens.

import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { isTestRun, START, tell } from "../test-run.js";
import { refusal } from "./errors.js";
import { cached } from "./facade.js";

/** @import { Lender, Link, PgClient, PgPool } from "./drivers.d.ts" */
/** @import { Key, Notes } from "./holder.js" */

const SCHEMA = `SELECT coalesce(to_regnamespace(substring(v.prosrc, '/[*] in (.*) [*]/')), n.oid::regnamespace)::text AS name
  FROM pg_catalog.pg_proc AS f JOIN pg_catalog.pg_namespace AS n ON n.oid = f.pronamespace
  LEFT JOIN pg_catalog.pg_proc AS v ON v.proname = 'palisade_version' AND v.pronamespace = n.oid
  WHERE f.proname = 'palisade_claim' AND has_schema_privilege(n.oid, 'USAGE')
    AND (pg_function_is_visible(f.oid) OR nspname ~ '^(palisade(_[0-9]+)?|public)$')
  ORDER BY pg_function_is_visible(f.oid) DESC, f.oid LIMIT 1`;
const IS_WRITABLE = "current_setting('transaction_read_only') = 'off'";
const IS_STANDBY = "pg_is_in_recovery()";
const HAS_ID = "pg_current_xact_id_if_assigned() IS NOT NULL";
const IS_READ_COMMITTED = "current_setting('transaction_isolation') IN ('read committed', 'read uncommitted')";
/** A claim also takes a transaction ID, and so does a check above READ COMMITTED. Then the locks show what was written. */
const HAS_WRITTEN = `${HAS_ID} AND coalesce((
  SELECT bool_or(relation::regclass::text !~ 'palisade_marks') FROM pg_catalog.pg_locks
    WHERE pid = pg_backend_pid() AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')), ${IS_READ_COMMITTED})`;
/** This fails outside a transaction. */
export const REQUIRE_TRANSACTION = "SAVEPOINT palisade_check; RELEASE SAVEPOINT palisade_check";

/**
 * Returns the name of a function with its schema, because the program may change the search path.
 * @param {PgClient} db @param {string} name @param {Notes} notes
 */
export async function qualified(db, name, notes) {
  notes.schema ??= (await db.query(SCHEMA))?.rows?.[0]?.name;
  return notes.schema ? `${notes.schema}.${name}` : name;
}

/** Follows the status of the transaction, which the server sends after each statement. pg-native doesn't show it. */
const sessionOf = cached((/** @type {PgClient} */ client) => {
  const session = { status: client.connection ? "unknown" : "I" };
  client.connection?.prependListener("readyForQuery", ({ status }) => (session.status = status));
  return session;
});

/** @type {(db: PgPool | PgClient) => unknown} */
const passOnNotes = cached((db) => {
  if ("totalCount" in db) return db.on("acquire", passOnNotes);
  return db.on?.("notice", ({ message }) => message?.startsWith(START) && tell(message.split("\n")[0]));
});

/** Passes on the notes that the fence sends during a test run. @param {PgPool | PgClient} db */
export function listenInTests(db) {
  if (isTestRun()) passOnNotes(db);
}

/** After a release, a setting gives the transactions of earlier holders more time for their commit. @param {Notes} notes */
export function claimArguments({ isAfterRelease }) {
  return `$1, $2, $3, ${isAfterRelease ? "set_config('palisade.after_release', $4, true)::bigint" : "$4"}`;
}

/** @param {Lender<PgClient>} lender @param {PgClient} client @returns {Link} */
export function linkTo(lender, client) {
  /** @param {Error} error */
  const onError = (error) => link.onError?.(error);
  // A newer holder can end this session. Without a listener, that would end the process.
  client.on("error", onError);
  /** @type {Link} */
  const link = {
    commitsImplicitly: false,
    lender,
    mayBeInTransaction: sessionOf(client).status !== "I",
    send: (sql) => client.query(sql),
    readState: async () => ({ isInTransaction: await isInTransaction(client), hasAutocommit: true }),
    hasWritten: () => isTrue(client, HAS_WRITTEN),
    share: (key, notes) => hasRow(client, shareIf(IS_WRITABLE, valuesOf(key), notes)),
    beginAndShare: (key, notes) => beginAndShare(client, key, notes),
    deferBegin,
    shareIfWritten: (key, notes) => hasRow(client, shareIf(HAS_ID, valuesOf(key), notes)),
    beginClaim: (notes) => beginClaim(client, notes),
    finishClaim: (key, notes) => finishClaim(client, key, notes),
    claimInside: (key, notes) => claimInside(client, key, notes),
    readsOnStandby: () => readsOnStandby(client),
    claimsWellInside: () => claimsWellInside(client),
    noteRelease: () => client.query("SELECT set_config('palisade.released', current_setting('palisade.shared', true), true)"),
    checkSnapshot: (notes) => checkSnapshot(client, notes),
    release(breakage) {
      if (!breakage) client.off("error", onError);
      lender.takeBack(client, breakage);
    },
    borrowAnother: async () => linkTo(lender, await lender.lend()),
  };
  return link;
}

/** @param {string} text */
function deferBegin(text) {
  if (/^BEGIN;?$/i.test(text)) return { command: "BEGIN", rowCount: null, oid: null, rows: [], fields: [] };
}

/** For each schema, the name of the prepared check, or "" if the session can't keep one. */
const preparedIn = cached(() => /** @type {Map<string | undefined, string>} */ (new Map()));

/** @param {PgClient} client @param {Key} key @param {Notes} notes @returns {Promise<boolean>} */
async function beginAndShare(client, key, notes) {
  const names = preparedIn(client);
  if (!names.has(notes.schema)) names.set(notes.schema, await prepareShare(client, notes));
  const name = names.get(notes.schema);
  const check = name ? `EXECUTE ${name}(${valuesOf(key)})` : shareIf(IS_WRITABLE, valuesOf(key), notes);
  try {
    return await hasRow(client, `BEGIN; ${check}`);
  } catch (error) {
    if (!name || /** @type {{ code?: string }} */ (error).code !== "26000") throw error;
    // The program has run DISCARD or DEALLOCATE.
    names.set(notes.schema, "");
    await client.query("ROLLBACK");
    return await beginAndShare(client, key, notes);
  }
}

/** @param {PgClient} client @param {Notes} notes */
async function prepareShare(client, notes) {
  // A pooler such as PgBouncer invents the process ID, and its next transaction may get another session.
  if (!client.processID || !await isTrue(client, `pg_backend_pid() = ${client.processID}`)) return "";
  const name = `palisade_${randomBytes(8).toString("hex")}`;
  await client.query(`PREPARE ${name} AS ${shareIf(IS_WRITABLE, "$1, $2, $3, $4", notes)}`);
  return name;
}

/** @param {string} condition @param {string} values @param {Notes} notes */
function shareIf(condition, values, { schema }) {
  const prefix = schema ? `${schema}.` : "";
  return `SELECT ${prefix}palisade_share(${values}) WHERE ${condition}`;
}

/** A text without parameters can travel with BEGIN. @param {Key} key */
function valuesOf([cluster, lock, slot, token]) {
  return `${literal(cluster)}, ${literal(lock)}, ${Number(slot)}, ${Number(token)}`;
}

/** Hex means the same with each setting and each encoding. @param {string} text */
function literal(text) {
  return /^[\w./-]+$/.test(text) ? `'${text}'` : `convert_from(decode('${Buffer.from(text).toString("hex")}', 'hex'), 'UTF8')`;
}

/** @param {PgClient} client @param {string} sql */
function hasRow(client, sql) {
  return client.query(sql).then((result) => (Array.isArray(result) ? result.at(-1) : result).rows.length > 0);
}

/** The program may have replaced the parser of booleans. @param {PgClient} client @param {string} condition */
function isTrue(client, condition) {
  return hasRow(client, `SELECT 1 WHERE ${condition}`);
}

/** Asks without taking a snapshot, and after the statements that the driver still has. @param {PgClient} client */
async function isInTransaction(client) {
  if (!client.connection) return await client.query(REQUIRE_TRANSACTION).then(() => true, ({ code }) => code === "25P02");
  if (!client.readyForQuery || sessionOf(client).status === "unknown") await client.query(";");
  return sessionOf(client).status !== "I";
}

/** @param {PgClient} client @param {Notes} notes */
async function beginClaim(client, notes) {
  if (notes.hasMetStandby && await isTrue(client, IS_STANDBY)) return false;
  try {
    await client.query("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE");
    return true;
  } catch (error) {
    // A standby refuses READ WRITE. Asking first would cost each claim on a primary a round trip.
    if (/** @type {{ code?: string }} */ (error).code !== "0A000") throw error;
    await client.query("ROLLBACK");
    return await postpone(client, notes);
  }
}

/** Looks up the schema as a claim would, because the commit needs it. @param {PgClient} client @param {Notes} notes */
async function postpone(client, notes) {
  await qualified(client, "palisade_share", notes);
  notes.hasMetStandby = true;
  return false;
}

/** Takes no snapshot in a writable transaction, whose claim must come first. @param {PgClient} client */
async function readsOnStandby(client) {
  return await show(client, "transaction_read_only") === "on" && await isTrue(client, IS_STANDBY);
}

/** Returns the ID of the transaction. @param {PgClient} client @param {Key} key @param {Notes} notes */
async function claim(client, key, notes) {
  const name = await qualified(client, "palisade_claim", notes);
  const { rows } = await client.query(`SELECT ${name}(${claimArguments(notes)}), pg_current_xact_id()::text AS id`, key);
  return rows[0].id;
}

/** @param {PgClient} client @param {Key} key @param {Notes} notes */
async function finishClaim(client, key, notes) {
  notes.claimId = await claim(client, key, notes);
  await client.query("COMMIT");
}

/** Unlike a query, SHOW takes no snapshot. @param {PgClient} client @param {string} name */
async function show(client, name) {
  return (await client.query(`SHOW ${name}`)).rows[0][name];
}

/** @param {PgClient} client */
async function claimsWellInside(client) {
  return /^read /.test(await show(client, "transaction_isolation")) && await show(client, "transaction_read_only") === "off";
}

/** @param {PgClient} client @param {Key} key @param {Notes} notes */
async function claimInside(client, key, notes) {
  if (!await isTrue(client, `${IS_READ_COMMITTED} AND ${IS_WRITABLE}`)) {
    if (await readsOnStandby(client)) return await postpone(client, notes);
    if (!await isTrue(client, IS_READ_COMMITTED)) throw oldSnapshot();
    throw refusal(
      "a read-only transaction, because the pool has no connection for the claim",
      "Begin it inside the fenced scope.",
    );
  }
  await claim(client, key, notes);
  return true;
}

/** A standby may not have the claim yet, but its transactions only read. @param {PgClient} client @param {Notes} notes */
async function checkSnapshot(client, { claimId = "" }) {
  const seesClaim = `pg_visible_in_snapshot(${literal(claimId)}, pg_current_snapshot())`;
  if (!await isTrue(client, `${IS_STANDBY} OR ${seesClaim}`)) throw oldSnapshot();
}

function oldSnapshot() {
  const what = "a transaction whose snapshot is older than the claim, because it could miss the writes of the last holder";
  return refusal(what, "With REPEATABLE READ or SERIALIZABLE, begin the transaction inside the fenced scope.");
}
