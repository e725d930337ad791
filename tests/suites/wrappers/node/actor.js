// Runs the scenarios with the fence of the Node.js client. ../README.md has the protocol.

import "./logged-errors.js";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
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
/** The fence and the pool of an actor that wraps once. */
let scoped;

const poolOf = (hold) => scoped?.pool ?? (hold ? wrapped.get(hold) : base);
const within = (hold, work) => scoped && holds.has(hold) ? scoped.fence.attach(holds.get(hold), work) : work();
const withinAll = ([hold, ...inner], work) => within(hold, inner.length > 0 ? () => withinAll(inner, work) : work);

async function keep(label, hold) {
  holds.set(label, hold);
  return { token: hold.token, cluster: await client.clusterId() };
}

function plain(step) {
  return ({ connection, hold, patterns }) => Fence[store](patterns)[step](connections.get(connection), holds.get(hold));
}

async function runRound(hold, { plain, sql, lone }) {
  const random = 1 + Math.floor(Math.random() * 100_000);
  const db = await driver.connect(plain ? base : scoped.pool);
  try {
    if (!lone) await driver.begin(db);
    for (const text of sql) await driver.execute(db, text.replaceAll("{hold}", hold ?? "none").replaceAll("{random}", random));
    if (!lone) await driver.commit(db);
  } catch (error) {
    if (!lone) await driver.rollback(db);
    throw error;
  } finally {
    db.release();
  }
}

async function repeat(hold, load, counts) {
  const end = Date.now() + load.seconds * 1_000;
  while (Date.now() < end) {
    try {
      await runRound(hold, load);
      counts.transactions++;
    } catch {
      counts.errors++;
      await sleep(10);
    }
  }
}

async function request(name) {
  const db = await driver.connect(scoped.pool);
  try {
    await driver.begin(db);
    await driver.execute(db, "SELECT 1");
    await client.withLock(
      name,
      (lock) => scoped.fence.attach(lock, () => driver.execute(db, "INSERT INTO orders (id) VALUES (0)")),
    );
    await driver.commit(db);
  } finally {
    db.release();
  }
}

const actions = {
  open(address) {
    store = address.store;
    driver = { mysql, postgres }[store];
    if (!driver) return { error: "unsupported", message: `the fence of Node.js doesn't support ${store}` };
    base = driver.open(address);
    const fence = Fence[store]("*");
    if (address.scoped) scoped = { fence, pool: fence.wrap(base) };
  },
  async protect({ patterns, tables, roles }) {
    const fence = Fence[store](patterns);
    await fence.install(base);
    await fence.protect(base, tables, { roles });
  },
  async report({ patterns, tables, roles }) {
    const fence = Fence[store](patterns);
    await fence.install(base);
    await fence.report(base, tables, { roles });
  },
  unprotect: ({ patterns, tables }) => Fence[store](patterns).unprotect(base, tables),
  requests: async ({ name, count }) => void await Promise.all(Array.from({ length: count }, () => request(name))),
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
  wrap({ hold, patterns }) {
    if (!scoped) wrapped.set(hold, Fence[store](patterns).wrap(base, holds.get(hold)));
  },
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
  async bench(load) {
    const counts = { transactions: 0, errors: 0 };
    const labels = Array.from({ length: load.connections }, (_, index) => load.holds[index % load.holds.length]);
    await Promise.all(labels.map((hold) => within(hold, () => repeat(hold, load, counts))));
    return counts;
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
    const labels = [...request.outer ?? [], request.hold];
    console.log(JSON.stringify(await withinAll(labels, () => actions[request.do](request)) ?? {}));
  } catch (error) {
    console.log(JSON.stringify({ error: kindOf(error), message: error.message }));
  }
}
process.exit();
