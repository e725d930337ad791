// Runs the scenarios with the fence of the Node.js client. ../README.md has the protocol.

import process from "node:process";
import { createInterface } from "node:readline";
import { connect, Fence, FenceError, holdFromEnvironment, LockLost, StaleToken } from "palisade-locks";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

const client = connect();
const holds = new Map();
const wrapped = new Map();
const connections = new Map();
let store;
let driver;
let base;

const poolOf = (hold) => hold ? wrapped.get(hold) : base;

async function keep(label, hold) {
  holds.set(label, hold);
  return { token: hold.token, cluster: await client.clusterId() };
}

function plain(step) {
  return ({ connection, hold, patterns }) => Fence[store](patterns)[step](connections.get(connection), holds.get(hold));
}

async function repeat(pool, sql, end) {
  const db = await driver.connect(pool);
  let count = 0;
  for (; Date.now() < end; count++) {
    await driver.begin(db);
    await driver.execute(db, sql);
    await driver.commit(db);
  }
  db.release();
  return count;
}

const actions = {
  open(address) {
    store = address.store;
    driver = { mysql, postgres }[store];
    if (!driver) return { error: "unsupported", message: `the fence of Node.js doesn't support ${store}` };
    base = driver.open(address);
  },
  lock: async ({ hold, name }) => keep(hold, await client.lock(name)),
  environment: ({ hold }) => keep(hold, holdFromEnvironment()),
  release: ({ hold }) => holds.get(hold).unlock(),
  lost({ hold }) {
    try {
      holds.get(hold).check();
      return { lost: false };
    } catch {
      return { lost: true };
    }
  },
  wrap: ({ hold, patterns }) => void wrapped.set(hold, Fence[store](patterns).wrap(base, holds.get(hold))),
  connect: async ({ connection, hold }) => void connections.set(connection, await driver.connect(poolOf(hold))),
  close: ({ connection }) => connections.get(connection).release(),
  async execute({ connection, hold, sql }) {
    const rows = await driver.execute(connection ? connections.get(connection) : poolOf(hold), sql);
    return { rows: rows.map((row) => String(Object.values(row)[0])) };
  },
  async begin({ connection, read_only: isReadOnly }) {
    const db = connections.get(connection);
    await (isReadOnly ? driver.execute(db, "START TRANSACTION READ ONLY") : driver.begin(db));
  },
  commit: async ({ connection }) => void await driver.commit(connections.get(connection)),
  rollback: async ({ connection }) => void await driver.rollback(connections.get(connection)),
  claim: plain("claim"),
  share: plain("share"),
  admit: plain("admit"),
  ways: () => ({ ways: Object.keys(driver.ways) }),
  async write({ hold, way, id }) {
    const db = await driver.connect(poolOf(hold));
    try {
      await driver.ways[way]({ pool: poolOf(hold), db, id, insert: `INSERT INTO orders (id) VALUES (${id})` });
    } finally {
      db.release();
    }
  },
  async bench({ hold, connections: length, seconds, sql }) {
    const end = Date.now() + seconds * 1_000;
    const counts = await Promise.all(Array.from({ length }, () => repeat(poolOf(hold), sql, end)));
    return { transactions: counts.reduce((sum, count) => sum + count) };
  },
};

function kindOf(error) {
  if (error instanceof StaleToken) return "stale";
  if (error instanceof LockLost) return "lost";
  if (error instanceof FenceError) return error.code === "REFUSED" ? "refused" : "fence";
  return "database";
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  try {
    console.log(JSON.stringify(await actions[request.do](request) ?? {}));
  } catch (error) {
    console.log(JSON.stringify({ error: kindOf(error), message: error.message }));
  }
}
process.exit();
