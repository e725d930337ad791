import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { pool } from "./db.js";

async function route(request, response) {
  if (request.method === "POST" && request.url === "/orders") {
    const form = new URLSearchParams(await text(request));
    await pool.query("INSERT INTO orders (item) VALUES ($1)", [form.get("item")]);
    response.writeHead(201).end();
  } else if (request.method === "GET" && request.url === "/invoices") {
    const { rows } = await pool.query("SELECT count(*) FROM invoices");
    response.end(rows[0].count);
  } else {
    response.writeHead(404).end();
  }
}

export const app = createServer((request, response) => {
  route(request, response).catch((error) => {
    console.error(error.message);
    response.writeHead(500).end();
  });
});
