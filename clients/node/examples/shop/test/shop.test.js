import assert from "node:assert/strict";
import { once } from "node:events";
import { beforeEach, test } from "node:test";
import { app } from "../src/app.js";
import { bill } from "../src/billing.js";
import { pool } from "../src/db.js";

async function billedOrders() {
  const { rows } = await pool.query("SELECT order_id FROM invoices ORDER BY order_id");
  return rows.map((row) => row.order_id);
}

beforeEach(() => pool.query("TRUNCATE orders, invoices RESTART IDENTITY"));

test("a request adds an order without an invoice", async (t) => {
  await once(app.listen(0, "127.0.0.1"), "listening");
  t.after(() => app.close());
  const address = `http://127.0.0.1:${app.address().port}`;
  await fetch(`${address}/orders`, { method: "POST", body: new URLSearchParams({ item: "tea" }) });
  const { rows } = await pool.query("SELECT item FROM orders");
  assert.deepEqual(rows, [{ item: "tea" }]);
  const invoices = await fetch(`${address}/invoices`);
  assert.equal(await invoices.text(), "0");
});

test("the job bills the orders without an invoice", async () => {
  await pool.query("INSERT INTO orders (item) VALUES ('tea'), ('milk')");
  await pool.query("INSERT INTO invoices (order_id) VALUES (1)");
  await bill();
  assert.deepEqual(await billedOrders(), [1, 2]);
});

test("a second run adds no invoice", async () => {
  await pool.query("INSERT INTO orders (item) VALUES ('tea')");
  await bill();
  await bill();
  assert.deepEqual(await billedOrders(), [1]);
});
