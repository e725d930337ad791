// Uses the driver mysql for the actor.

import { once } from "node:events";
import { promisify } from "node:util";
import driver from "mysql";

const call = (db, method, ...values) => promisify(db[method]).apply(db, values);

export const mysql = {
  open: ({ host, port, user, database, size }) =>
    driver.createPool({ host, port, user, database, connectionLimit: size, multipleStatements: true, charset: "utf8mb4" }),
  connect: (pool) => call(pool, "getConnection"),
  async execute(db, sql) {
    const rows = await call(db, "query", sql);
    return Array.isArray(rows) ? rows : [];
  },
  begin: (db) => call(db, "beginTransaction"),
  commit: (db) => call(db, "commit"),
  rollback: (db) => call(db, "rollback"),
  ways: {
    values: ({ pool, id }) => call(pool, "query", "INSERT INTO orders SET ?", { id }),
    options: ({ db, id }) => call(db, "query", { sql: "INSERT INTO orders (id) VALUES ?", values: [[[id]]], timeout: 50_000 }),
    "raw value": ({ db, insert }) => call(db, "query", "SELECT ?", [driver.raw(`1; COMMIT; ${insert}`)]),
    "several statements": ({ db, insert }) => call(db, "query", `SELECT 1; ${insert}`),
    "queued statements": ({ db, insert }) =>
      Promise.all([call(db, "beginTransaction"), call(db, "query", insert), call(db, "commit")]),
    events: ({ pool, insert }) => once(pool.query(insert), "end"),
    stream: ({ db, insert }) => db.query(insert).stream().toArray(),
    "query object": ({ db, insert }) => once(db.query(driver.createQuery(insert)), "end"),
    "another user": ({ db, insert }) => call(db, "changeUser", {}).then(() => call(db, "query", insert)),
    async "connection from an event"({ pool, insert }) {
      const [[db]] = await Promise.all([once(pool, "acquire"), mysql.connect(pool).then((own) => own.release())]);
      await call(db, "query", insert);
    },
  },
};
