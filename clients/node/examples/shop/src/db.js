import { Fence } from "palisade-locks";
import pg from "pg";

export const fence = Fence.postgres("invoices");
export const pool = fence.wrap(new pg.Pool({ allowExitOnIdle: true }));
pool.on("error", (error) => console.error(error.message));

export async function transaction(work) {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
  } catch (error) {
    await client.query("ROLLBACK");
    throw error;
  } finally {
    client.release();
  }
}
