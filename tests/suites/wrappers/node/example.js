// This is clients/node/examples/postgres.js with the statements that let a drill freeze it before its write.
import process from "node:process";
import { connect, Fence } from "palisade-locks";
import pg from "pg";

const pool = new pg.Pool({ allowExitOnIdle: true });
const fence = Fence.postgres(process.argv[2]);

await connect().withLock(process.argv[2], async (lock) => {
  const db = fence.wrap(pool, lock);
  const { rows } = await db.query("SELECT nextval('runs') AS run");
  console.log("ready");
  await db.query("SELECT wait_for_second_run()");
  await db.query("UPDATE orders SET run = $1", [rows[0].run]);
});
