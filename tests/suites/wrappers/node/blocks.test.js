// Tests a pool that is wrapped once: which block a callback has, and when `once` records a run. test_drivers.py starts the servers.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import process from "node:process";
import { after, before, beforeEach, test } from "node:test";
import { connect, Fence } from "palisade-locks";
import pg from "pg";
import Cursor from "pg-cursor";
import QueryStream from "pg-query-stream";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

const address = JSON.parse(process.env.ADDRESS);
const { store } = address;
const driver = { mysql, postgres }[store];
const fence = Fence[store]("blocks/*");
const pool = fence.wrap(driver.open({ ...address, size: 3 }));
const client = connect();
const only = (wanted) => ({ skip: store !== wanted });
const INSERT = "INSERT INTO orders VALUES (1)";
const UNLOCKED = { code: "UNLOCKED" };
let names = 0;

const newName = () => `blocks/${store}-${++names}`;
const count = async (db = pool) => (await driver.execute(db, "SELECT id FROM orders")).length;
const inBlock = (work, name = newName()) => client.withLock(name, (lock) => fence.attach(lock, () => work(lock)));
const runOnce = (name, work, key = "today") => client.once(name, key, (run) => fence.attach(run, work));
const endedHold = (name = newName()) => client.withLock(name, (lock) => lock);

async function execute(db, ...texts) {
  for (const text of texts) await driver.execute(db, text);
}

async function borrow(t) {
  const db = await driver.connect(pool);
  t.after(() => db.release());
  return db;
}

function smallPool(t) {
  const base = driver.open({ ...address, size: 1 });
  t.after(() => void base.end());
  return base;
}

before(async () => {
  await execute(pool, "CREATE TABLE orders (id int)");
  await fence.install(pool);
});
beforeEach(() => execute(pool, "DELETE FROM orders"));
after(() => pool.end());

const CALLBACKS = {
  postgres: [
    (db, done) => db.query("SELECT 1", done),
    (db, done) => db.query({ text: "SELECT 1", callback: done }),
    (db, done) => db.query(new pg.Query("SELECT 1")).on("row", done),
    (db, done) => db.query(new Cursor("SELECT generate_series(1, 2)")).read(9, done),
    (db, done) => db.query(new QueryStream("SELECT 1")).on("data", done),
    (db, done) => db.once("notification", done).query("LISTEN news; NOTIFY news"),
  ],
  mysql: [
    (db, done) => db.query("SELECT 1", done),
    (db, done) => db.query("SELECT 1").on("result", done),
    (db, done) => db.query("SELECT 1").stream().on("data", done),
    (db, done) => db.ping(done),
  ],
};

/** Returns `plain`, `fenced` or `ended` for the scope in which a callback runs. Only a hold refuses this text. */
function scopeOf(start) {
  const probe = () => Promise.allSettled([execute(pool, "SELECT 1"), execute(pool, "SELECT 1; COMMIT")]);
  return new Promise((resolve) => start(() => resolve(probe()))).then(([read, commit]) => {
    if (read.reason) return "ended";
    return commit.reason ? "fenced" : "plain";
  });
}

test("a callback has the block of its caller, not that of the socket", async (t) => {
  const base = smallPool(t);
  await inBlock(() => execute(base, "SELECT 1"));
  const wrapped = fence.wrap(base);
  const check = async (start, message) => {
    assert.equal(await scopeOf(start), "plain", message);
    assert.equal(await inBlock(() => scopeOf(start)), "fenced", message);
  };
  await check((done) => wrapped.query("SELECT 1", done));
  const db = await driver.connect(wrapped);
  t.after(() => db.release());
  for (const start of CALLBACKS[store]) await check((done) => start(db, done), String(start));
});

test("a waiter doesn't get the block that frees its connection", async (t) => {
  const wrapped = fence.wrap(smallPool(t));
  const first = await driver.connect(wrapped);
  const waiter = scopeOf((done) => (wrapped.connect ?? wrapped.getConnection)((_, db) => done(db.release())));
  await fence.attach(await endedHold(), () => first.release());
  assert.equal(await waiter, "plain");
});

test("a lazy query and a late task keep their block", async () => {
  const lazy = { then: (resolve, reject) => execute(pool, INSERT).then(resolve, reject) };
  await assert.rejects(fence.attach(await endedHold(), () => lazy), UNLOCKED);
  const events = new EventEmitter();
  const [late] = await inBlock(() => [once(events, "wake").then(() => execute(pool, INSERT))]);
  events.emit("wake");
  await assert.rejects(late, UNLOCKED);
});

test("a protected table refuses a worker from before the block", async () => {
  const name = newName();
  await execute(pool, "CREATE TABLE guarded (id int)");
  await Fence[store](name).protect(pool, "guarded");
  const write = () => execute(pool, "INSERT INTO guarded VALUES (1)");
  const queue = new EventEmitter();
  const worker = once(queue, "task").then(write);
  await inBlock(async () => {
    queue.emit("task");
    await assert.rejects(worker, /palisade/);
    await write();
  }, name);
});

test("the inner hold counts, also that of another fence object", async () => {
  const ended = await endedHold();
  const write = () => execute(pool, INSERT);
  await fence.attach(ended, () => inBlock(write));
  await assert.rejects(inBlock(() => Fence[store]("blocks/*").attach(ended, write)), UNLOCKED);
  await assert.rejects(Fence[store](ended.name).attach(ended, write), UNLOCKED);
  assert.throws(() => fence.wrap(pool, undefined), { code: "BAD_ARGUMENT" });
});

test("a pool with two fences checks both holds", async () => {
  const second = Fence[store]("second/*");
  const both = second.wrap(pool);
  const lock = await client.lock(`second/${store}`);
  const write = () => second.attach(lock, () => execute(both, INSERT));
  await inBlock(write);
  const lost = await client.lock(newName());
  await fence.attach(lost, () => count());
  await execute(pool, `UPDATE palisade_marks SET mark = mark + 1000 WHERE mark = ${lost.token}`);
  await assert.rejects(fence.attach(lost, write), { code: "STALE", lock: lost.name });
  await execute(pool, `UPDATE palisade_marks SET mark = mark + 1 WHERE mark = ${lock.token}`);
  await assert.rejects(inBlock(write), { code: "STALE", lock: lock.name });
  assert.equal(await count(), 1);
});

test("frameworks see the same class, events and connection", async (t) => {
  const base = smallPool(t);
  const wrapped = fence.wrap(base);
  assert.equal(Object.getPrototypeOf(wrapped), Object.getPrototypeOf(base));
  const acquired = once(wrapped, "acquire");
  const first = await driver.connect(wrapped);
  first.release();
  const second = await inBlock(() => driver.connect(wrapped));
  t.after(() => second.release());
  assert.ok(first === second && first === (await acquired)[0]);
  assert.equal(base.listenerCount("acquire"), 0);
  const spy = t.mock.method(second, "query");
  await inBlock(() => execute(second, INSERT));
  assert.equal(spy.mock.callCount(), 1);
});

test("a test can roll back on a pool with one connection", async (t) => {
  const wrapped = fence.wrap(smallPool(t));
  const name = newName();
  await execute(wrapped, "BEGIN");
  await inBlock(() => execute(wrapped, INSERT), name);
  await inBlock(() => execute(wrapped, INSERT), name);
  assert.equal(await count(wrapped), 2);
  await execute(wrapped, "ROLLBACK");
  assert.equal(await count(), 0);
});

test("a block joins a transaction whose BEGIN is still queued", async (t) => {
  const db = await borrow(t);
  const begin = () => execute(db, "SELECT 1; BEGIN");
  await client.withLock(newName(), (lock) => Promise.all([begin(), fence.attach(lock, () => execute(db, INSERT))]));
  await execute(db, "ROLLBACK");
  assert.equal(await count(), 0);
});

test("a block leaves the commit to a program without autocommit", only("mysql"), async (t) => {
  const db = await borrow(t);
  await execute(db, "SET autocommit = 0");
  await inBlock(() => execute(db, INSERT, "COMMIT", INSERT, "ROLLBACK"));
  await execute(db, "SET autocommit = 1");
  assert.equal(await count(), 1);
});

test("ROLLBACK and BEGIN succeed after the fence has ended the session", async (t) => {
  const db = await borrow(t);
  const job = inBlock(async (lock) => {
    await execute(db, "BEGIN", INSERT);
    const claim = `palisade_claim('${await client.clusterId()}', '${lock.name}', 0, ${lock.token + 1})`;
    await execute(smallPool(t), `${store === "mysql" ? "CALL" : "SELECT"} ${claim}`);
    await assert.doesNotReject(execute(db, "ROLLBACK", "BEGIN"));
    await assert.rejects(execute(db, INSERT), { name: "LockLost" });
  });
  await assert.rejects(job, { name: "LockLost" });
});

test("a closed cursor has committed, and COPY joins a transaction", only("postgres"), async (t) => {
  const db = await borrow(t);
  await execute(pool, "CREATE TABLE names (name text UNIQUE DEFERRABLE INITIALLY DEFERRED)");
  await execute(db, "BEGIN");
  await inBlock(async () => {
    await driver.ways.copy({ db, id: 1 });
    await execute(db, "ROLLBACK");
    const cursor = db.query(new Cursor("INSERT INTO names VALUES ('a'), ('a') RETURNING name"));
    await cursor.read(1);
    await assert.rejects(cursor.close(), { code: "23505" });
  });
  assert.equal(await count(), 0);
});

test("the check adds no round trip, and survives DEALLOCATE", only("postgres"), async (t) => {
  const db = await driver.connect(fence.wrap(smallPool(t)));
  t.after(() => db.release());
  await inBlock(async () => {
    await execute(db, "SELECT 1");
    const sent = t.mock.method(db.connection, "query");
    await execute(db, "BEGIN", INSERT, "COMMIT");
    assert.equal(sent.mock.callCount(), 3);
    await execute(db, "DEALLOCATE ALL", "BEGIN", INSERT, "ROLLBACK");
  });
  assert.equal(await count(), 1);
});

const ENDINGS = [
  [["COMMIT"], true],
  [["SAVEPOINT later", INSERT, "ROLLBACK TO later", "COMMIT"], true],
  [["ROLLBACK"], false],
  [["ROLLBACK TO earlier", "COMMIT"], false],
  [["SELECT missing", "COMMIT"], store === "mysql"],
  [[], false],
];
for (const [ending, isRecorded] of ENDINGS) {
  test(`once waits for the transaction around it: ${ending.join(", ") || "release"}`, async (t) => {
    const name = newName();
    const db = await borrow(t);
    await execute(db, "BEGIN", "SAVEPOINT earlier");
    assert.ok(await runOnce(name, () => execute(db, INSERT)));
    assert.ok(await client.holder(name));
    for (const text of ending) await execute(db, text).catch(() => {});
    db.release();
    await client.withLock(name, () => {});
    assert.equal(await runOnce(name, () => {}), !isRecorded);
    assert.equal(await count(), Number(isRecorded));
  });
}

test("a failed commit leaves no record", only("postgres"), async (t) => {
  const name = newName();
  const db = await borrow(t);
  await execute(db, "BEGIN", "CREATE TABLE twins (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
  await runOnce(name, () => execute(db, "INSERT INTO twins VALUES (1), (1)"));
  await assert.rejects(execute(db, "COMMIT"), { code: "23505" });
  assert.ok(await runOnce(name, () => {}));
});

test("a transaction that has only read delays nothing", async (t) => {
  const name = newName();
  const db = await borrow(t);
  await execute(db, "BEGIN");
  // The second run claims inside the transaction.
  for (const key of ["first", "second"]) {
    await runOnce(name, () => count(db), key);
    assert.equal(await client.holder(name), null);
  }
});

test("a caller doesn't hang on its own pending run", async (t) => {
  const name = newName();
  const db = await borrow(t);
  await execute(db, "BEGIN");
  await runOnce(name, () => execute(db, INSERT));
  await Promise.all([
    runOnce(name, assert.fail),
    assert.rejects(runOnce(name, assert.fail, "tomorrow"), /commit or roll back first/),
    assert.rejects(connect().lock(name), /commit or roll back first/),
  ]);
  await execute(db, "COMMIT");
  assert.equal(await client.holder(name), null);
});

test("once waits for a statement that its job didn't await", async () => {
  const name = newName();
  await runOnce(name, () => void execute(pool, "SELECT missing").catch(() => {}));
  assert.ok(await runOnce(name, () => void execute(pool, INSERT)));
  await client.withLock(name, async () => assert.equal(await count(), 1));
});

test("once doesn't wait for a destroyed connection", only("mysql"), async () => {
  const name = newName();
  const db = await driver.connect(pool);
  await runOnce(name, () => new Promise((resolve) => db.query("SELECT 1").on("result", () => resolve(db.destroy()))));
  assert.equal(await client.holder(name), null);
});
