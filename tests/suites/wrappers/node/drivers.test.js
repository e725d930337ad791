// Tests what only the drivers of Node.js can do. test_drivers.py starts the servers.

import assert from "node:assert/strict";
import process from "node:process";
import { after, before, test } from "node:test";
import { connect, Fence } from "palisade-locks";
import pg from "pg";
import Cursor from "pg-cursor";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

const address = { ...JSON.parse(process.env.ADDRESS), size: 1 };
const driver = { mysql, postgres }[address.store];
const pool = driver.open(address);
const fence = Fence[address.store]("node/*");
const client = connect();
const only = (store) => ({ skip: store !== address.store });
const column = async (db, sql) => (await driver.execute(db, sql)).map((row) => Object.values(row)[0]);
const query = (db, ...values) =>
  new Promise((resolve, reject) => db.query(...values, (error) => error ? reject(error) : resolve()));

async function withConnection(work) {
  await driver.execute(pool, "DELETE FROM orders");
  await client.withLock("node/drivers", async (lock) => {
    const db = await driver.connect(fence.wrap(pool, lock));
    await work(db, lock).finally(() => db.release());
  });
  return await column(pool, "SELECT body FROM orders ORDER BY id");
}

before(() => driver.execute(pool, "CREATE TABLE orders (id int, body text)"));
after(() => pool.end());

test("install repairs a database without the SQL, and keeps marks", async () => {
  await client.withLock("node/install", async (lock) => {
    const db = fence.wrap(pool, lock);
    await assert.rejects(driver.execute(db, "SELECT 1"), { code: "CANNOT_DECIDE", message: /fence.install/ });
    await fence.install(pool);
    await driver.execute(db, "SELECT 1");
    await fence.install(pool);
    assert.deepEqual((await column(pool, "SELECT mark FROM palisade_marks")).map(Number), [lock.token]);
  });
});

test("queued statements keep the values of their call", async () => {
  const sql = `INSERT INTO orders VALUES (${address.store === "mysql" ? "?, ?" : "$1, $2"})`;
  const texts = ["it's; COMMIT; /*! ? \\", "?"];
  const values = [];
  const add = (db, text, id) => query(db, sql, Object.assign(values, [id, text]));
  assert.deepEqual(await withConnection((db) => Promise.all(texts.map((text, id) => add(db, text, id)))), texts);
});

test("statements behind a failed BEGIN fail too", async () => {
  const bodies = await withConnection(async (db) => {
    const queued = ["START TRANSACTION WRONG", "INSERT INTO orders VALUES (1, 'queued')"].map((sql) => query(db, sql));
    assert.deepEqual((await Promise.allSettled(queued)).map(({ status }) => status), ["rejected", "rejected"]);
    await query(db, "INSERT INTO orders VALUES (2, 'later')");
  });
  assert.deepEqual(bodies, ["later"]);
});

test("a released connection runs nothing", async () => {
  await withConnection(async (db) => {
    db.release();
    await assert.rejects(query(db, "SELECT 1"), { code: "REFUSED" });
  });
});

test("a connection that closes during the claim doesn't block the hold", async () => {
  await client.withLock("node/closed", async (lock) => {
    const wrapped = fence.wrap(pool, lock);
    const db = await driver.connect(wrapped);
    const first = query(db, "SELECT 1");
    process.nextTick(() => db.destroy ? db.destroy() : db.release(true));
    await assert.rejects(first);
    assert.deepEqual(await column(wrapped, "SELECT 1"), [1]);
  });
});

test("a rejection ends only its own lock, and frees it", async () => {
  await client.withLock("node/other", async (other) => {
    const lock = await client.lock("node/stale");
    const db = fence.wrap(pool, lock);
    await driver.execute(db, "SELECT 1");
    await driver.execute(pool, `UPDATE palisade_marks SET mark = mark + 1 WHERE mark = ${lock.token}`);
    await assert.rejects(driver.execute(db, "SELECT 1"), { code: "STALE", lowestAccepted: lock.token + 1 });
    assert.ok(lock.signal.aborted);
    await client.withLock("node/stale", { timeout: 50_000 }, () => other.check());
  });
});

test("a session that a newer holder ends gets a rejection", async (t) => {
  const lock = await client.lock(`node/ended-${address.store}`);
  const db = await driver.connect(fence.wrap(pool, lock));
  t.after(() => db.release());
  t.after(() => lock.unlock().catch(() => {}));
  await driver.begin(db);
  await driver.execute(db, "SELECT 1");
  const other = driver.open(address);
  const claim = `palisade_claim('${await client.clusterId()}', '${lock.name}', 0, ${lock.token + 1})`;
  await driver.execute(other, `${address.store === "mysql" ? "CALL" : "SELECT"} ${claim}`).finally(() => other.end());
  await assert.rejects(driver.execute(db, "SELECT 1"), { code: "STALE" });
  await assert.rejects(driver.commit(db), { code: "STALE" });
});

test("frameworks recognize a pool, and its end leaves the base open", only("postgres"), async () => {
  await client.once("node/once", address.store, async (run) => {
    const db = fence.wrap(pool, run);
    assert.ok(db instanceof pg.Pool);
    await db.end();
    assert.deepEqual(await column(db, "SELECT 1"), [1]);
  });
});

test("cursors that close early leave the connection usable", only("postgres"), async () => {
  await withConnection(async (db) => {
    await db.query(new Cursor("SELECT 1")).close();
    const cursor = db.query(new Cursor("SELECT generate_series(1, 9) AS n"));
    assert.deepEqual(await cursor.read(1), [{ n: 1 }]);
    await cursor.close();
    await assert.rejects(db.query(new Cursor("SELECT missing")).read(1), { code: "42703" });
    assert.deepEqual(await column(db, "SELECT 2"), [2]);
  });
});

test("a cursor gets the error of its commit", only("postgres"), async () => {
  await pool.query("CREATE TABLE names (name text UNIQUE DEFERRABLE INITIALLY DEFERRED)");
  const cursor = new Cursor("INSERT INTO names VALUES ('a'), ('a') RETURNING name");
  await withConnection((db) => assert.rejects(db.query(cursor).read(9), { code: "23505" }));
});

test("a slow or abandoned stream ends its transaction", only("mysql"), async () => {
  await withConnection(async (db) => {
    const stream = () => db.query("SELECT 1 UNION SELECT 2 UNION SELECT 3").stream({ highWaterMark: 1 });
    assert.equal((await stream().toArray()).length, 3);
    assert.equal((await stream().take(1).toArray()).length, 1);
    assert.deepEqual(await column(db, "SELECT 2"), [2]);
  });
});

test("a value can't end the check without backslash escapes", only("mysql"), async () => {
  await withConnection(async (db) => {
    await query(db, "SET sql_mode = 'NO_BACKSLASH_ESCAPES'");
    await assert.rejects(query(db, "SELECT ?", ["'; COMMIT; -- "]), { code: "REFUSED" });
    await query(db, "SET sql_mode = DEFAULT");
  });
});

test("statements behind a failed removal of the token fail unsent", only("mysql"), async () => {
  await driver.execute(pool, "DELETE FROM orders");
  const db = await driver.connect(fence.wrap(pool));
  const [connection] = pool._allConnections;
  const send = connection.query;
  connection.query = (options, ...rest) => {
    if (options.sql) options.sql = options.sql.replace("writer = uuid()", "writer = uuix()");
    return send.call(connection, options, ...rest);
  };
  await client.withLock("node/removal", (lock) => fence.attach(lock, () => query(db, "INSERT INTO orders VALUES (1, 'fenced')")));
  const queued = [2, 3].map((id) => query(db, `INSERT INTO orders VALUES (${id}, 'plain')`));
  const results = await Promise.allSettled(queued);
  db.release();
  assert.deepEqual(await column(pool, "SELECT body FROM orders"), ["fenced"]);
  for (const { reason } of results) assert.match(reason.message, /could not remove the fencing token/);
});

test("a second error of an ended session doesn't reach the pool", only("postgres"), async (t) => {
  const { host, port, user, database } = address;
  // Without a listener for errors, this pool would throw them.
  const own = new pg.Pool({ host, port, user, database });
  t.after(() => own.end());
  const connections = [];
  own.on("connect", (connection) => connections.push(connection));
  await client.withLock("node/ended", async (lock) => {
    await assert.rejects(fence.wrap(own, lock).query("SELECT pg_terminate_backend(pg_backend_pid())"), { code: "57P01" });
  });
  const late = { name: "error", code: "08P01", message: "server conn crashed?" };
  assert.doesNotThrow(() => connections[0].connection.emit("errorMessage", late));
});
