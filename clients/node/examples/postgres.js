import { connect, Fence } from "palisade-locks";
import pg from "pg";

const pool = new pg.Pool({ allowExitOnIdle: true });
const fence = Fence.postgres("invoices");
await fence.install(pool); // This is needed once for each database.

await connect().withLock("invoices", async (lock) => {
  const db = fence.wrap(pool, lock);
  await db.query("CREATE TABLE IF NOT EXISTS invoices (number int)");
  const { rows } = await db.query("SELECT coalesce(max(number), 0) + 1 AS next FROM invoices");
  await db.query("INSERT INTO invoices VALUES ($1)", [rows[0].next]); // A stale holder gets StaleToken.
  console.log(`wrote invoice ${rows[0].next}`);
});
