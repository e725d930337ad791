// Uses the driver pg for the actor.

import { Buffer } from "node:buffer";
import { once } from "node:events";
import { promisify } from "node:util";
import pg from "pg";
import Cursor from "pg-cursor";
import QueryStream from "pg-query-stream";

/** Debian lacks pg-copy-streams. This uses the same hooks of the driver. */
function copy(db, line) {
  return new Promise((resolve, reject) => {
    const text = "COPY orders (id) FROM STDIN";
    db.query({
      text,
      submit: (connection) => connection.query(text),
      handleCopyInResponse(connection) {
        connection.sendCopyFromChunk(Buffer.from(line));
        connection.endCopyFrom();
      },
      handleCommandComplete() {},
      handleReadyForQuery: resolve,
      handleError: reject,
    });
  });
}

export const postgres = {
  open: ({ host, port, user, database, size }) =>
    new pg.Pool({ host, port, user, database, max: size }).on("error", (error) => console.error(error)),
  connect: (pool) => pool.connect(),
  execute: async (db, sql) => (await db.query(sql)).rows ?? [],
  begin: (db) => db.query("BEGIN"),
  commit: (db) => db.query("COMMIT"),
  rollback: (db) => db.query("ROLLBACK"),
  ways: {
    "callback of the pool": ({ pool, insert }) => promisify(pool.query)(insert),
    "callback of a client": ({ db, id }) => promisify(db.query)("INSERT INTO orders (id) VALUES ($1)", [id]),
    "callback in the config": ({ db, insert }) =>
      new Promise((resolve, reject) => db.query({ text: insert, callback: (error) => error ? reject(error) : resolve() })),
    async "client from a callback"({ pool, insert }) {
      const db = await promisify(pool.connect)();
      await db.query(insert).finally(db.release);
    },
    "queued statements": ({ db, insert }) => Promise.all(["BEGIN", insert, "COMMIT"].map((sql) => db.query(sql))),
    "queued behind a commit": ({ db, insert }) => Promise.all(["BEGIN", "COMMIT", insert].map((sql) => db.query(sql))),
    "prepared statement": ({ db, id }) => db.query({ name: "add", text: "INSERT INTO orders (id) VALUES ($1)", values: [id] }),
    async "name without a text"({ db, id }) {
      await db.query({ name: "addAll", text: "INSERT INTO orders (id) SELECT unnest($1::int[])", values: [[]] });
      await db.query({ name: "addAll", values: [[id]] });
    },
    "query object": ({ db, insert }) => once(db.query(new pg.Query(insert)), "end"),
    "query object on the pool": ({ pool, insert }) => pool.query(new pg.Query(insert)),
    cursor: ({ db, insert }) => db.query(new Cursor(`${insert} RETURNING id`)).read(10),
    stream: ({ db, insert }) => db.query(new QueryStream(`${insert} RETURNING id`)).toArray(),
    copy: ({ db, id }) => copy(db, `${id}\n`),
    "transaction on the pool": ({ pool }) => pool.query("BEGIN"),
    async "client from an event"({ pool, insert }) {
      const [[db]] = await Promise.all([once(pool, "acquire"), pool.connect().then((own) => own.release())]);
      await db.query(insert);
    },
  },
};
