// @ts-check
// Gives tables of MySQL the triggers that refuse a write without a current token. All clients use the same form for them.

import { randomBytes } from "node:crypto";
import { badArgument } from "../errors.js";
import { hex, send } from "./mysql-link.js";

/** @import { MysqlConnection } from "./drivers.d.ts" */
/** @typedef {{ table: string, event: string, cluster: string, lock: string }} Trigger */

/** @param {MysqlConnection} connection @param {import("./fence.js").Protection} protection */
export async function protect(connection, { tables, cluster, patterns, roles }) {
  const [lock] = patterns;
  if (patterns.length > 1 || lock.endsWith("*")) {
    throw badArgument(`the triggers of MySQL accept one whole lock name, but this fence has ${patterns.join(", ")}`);
  }
  if (roles.length > 0) throw badArgument("the triggers of MySQL apply to all users, so leave out the roles");
  for (const table of tables) {
    for (const event of ["insert", "update", "delete"]) await setTrigger(connection, { table, event, cluster, lock });
  }
}

/**
 * Creates the new trigger before it drops earlier ones. Otherwise a stale write could pass in between.
 * @param {MysqlConnection} connection @param {Trigger} trigger
 */
async function setTrigger(connection, trigger) {
  const earlier = await triggersOf(connection, trigger);
  const [kept] = earlier.find(([, body]) => body.includes(`('${trigger.cluster}',`) && body.includes(hex(trigger.lock))) ?? [];
  if (!kept) await createTrigger(connection, trigger);
  for (const [name] of earlier) {
    if (name !== kept) await send(connection, `DROP TRIGGER IF EXISTS ${name}`);
  }
}

/**
 * Returns names and bodies. It sorts them, so all processes keep the same trigger.
 * @param {MysqlConnection} connection @param {Trigger} trigger
 */
async function triggersOf(connection, { table, event }) {
  const sql = `SELECT CAST(trigger_name AS char), CAST(action_statement AS char) FROM information_schema.triggers
    WHERE event_object_schema = database() AND event_object_table = _utf8mb4 ${hex(table)} ORDER BY 1`;
  /** @type {object[]} */
  const rows = await send(connection, sql);
  const ours = new RegExp(`^palisade_${event}_[0-9a-f]{16}$`);
  return rows.map((row) => Object.values(row).map(String)).filter(([name]) => ours.test(name));
}

/** @param {MysqlConnection} connection @param {Trigger} trigger */
async function createTrigger(connection, { table, event, cluster, lock }) {
  const body = `CALL palisade_require('${cluster}', _utf8mb4 ${hex(lock)})`;
  const definition = `BEFORE ${event} ON \`${table.replaceAll("`", "``")}\` FOR EACH ROW ${body}`;
  // Trigger names are unique in a database, and a renamed table keeps its triggers. So the name can't depend on the table.
  await send(connection, `CREATE TRIGGER palisade_${event}_${randomBytes(8).toString("hex")} ${definition}`);
}
