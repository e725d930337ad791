// This job increments a counter in SQLite. The database rejects the write if a newer lock holder has stored its token.
import { execFile } from "node:child_process";
import { once } from "node:events";
import process from "node:process";
import { promisify } from "node:util";
import { connect } from "palisade-locks";

// This runs the program sqlite3, so that the job needs no driver.
async function query(sql) {
  const { stdout } = await promisify(execFile)("sqlite3", ["counter.db", ".timeout 5000", sql]);
  if (stdout === "") throw new Error("rejected: a newer holder has the counter");
  return Number(stdout);
}

// The database checks tokens, so the next holder needs no lock-delay.
await connect().withLock("counter", { lockDelay: 0 }, async ({ token }) => {
  // Store the token before you read. From then on, earlier holders can't change the row.
  const value = await query(`CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS value, 0 AS token;
    UPDATE counter SET token = ${token} WHERE token <= ${token} RETURNING value`);
  console.log(`read ${value} with token ${token}; press Enter to write`);
  await once(process.stdin, "readable");
  process.stdin.destroy();

  // One statement compares the token and writes, so a freeze can't come between the two.
  const written = await query(`UPDATE counter SET value = ${value + 1} WHERE token = ${token} RETURNING value`);
  console.log(`wrote ${written}`);
});
