import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "palisade-locks";
import { fence, pool, transaction } from "./db.js";

const palisade = connect();

export async function bill() {
  await palisade.withLock("invoices", (lock) => fence.attach(lock, billOrders));
}

async function billOrders() {
  const { rows } = await pool.query("SELECT id FROM orders WHERE id NOT IN (SELECT order_id FROM invoices)");
  console.log(`billing ${rows.length} orders`);
  // This stands for the call of a payment provider.
  await sleep(Number(process.env.BILLING_SECONDS ?? 0) * 1_000);
  await transaction(async (client) => {
    for (const { id } of rows) await client.query("INSERT INTO invoices (order_id) VALUES ($1)", [id]);
  });
}
