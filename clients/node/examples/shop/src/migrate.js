import { fence, transaction } from "./db.js";

await transaction(async (client) => {
  await client.query("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text)");
  await client.query("CREATE TABLE IF NOT EXISTS invoices (id serial, order_id int)");
  await fence.install(client);
  await fence.protect(client, "invoices");
});
