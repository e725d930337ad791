// Makes connections as Sequelize and TypeORM do, with the wrapped module of the driver. test_drivers.py starts the servers.

import assert from "node:assert/strict";
import process from "node:process";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import mysqlModule from "mysql";
import { connect, Fence, StaleToken } from "palisade-locks";
import pg from "pg";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

const { store, host, port, user, database } = JSON.parse(process.env.ADDRESS);
const settings = { host, port, user, database };
const isMysql = store === "mysql";
const driver = { mysql, postgres }[store];
const admin = driver.open({ ...settings, size: 2 });
const fence = Fence[store]("modules/*");
const plain = isMysql ? mysqlModule : pg;
const wrapped = fence.wrap(plain);
const client = connect();
const single = (module) => isMysql ? module.createConnection(settings) : new module.Client(settings);
const ways = {
  "connection of the module": () => single(wrapped),
  "pool of the module": () => isMysql ? wrapped.createPool(settings) : new wrapped.Pool(settings),
  "wrapped connection": () => fence.wrap(single(plain)),
};
const insert = (db, id) => driver.execute(db, `INSERT INTO orders VALUES (${id})`);
const overtake = () => driver.execute(admin, "UPDATE palisade_marks SET mark = mark + 1000");
const end = (db) => promisify(db.end).call(db);

async function open(way) {
  const db = ways[way]();
  if (!way.startsWith("pool")) await promisify(db.connect).call(db);
  return db;
}

async function takeIds() {
  const rows = await driver.execute(admin, "SELECT id FROM orders ORDER BY id");
  await driver.execute(admin, "DELETE FROM orders");
  return rows.map(({ id }) => id);
}

before(async () => {
  await driver.execute(admin, "CREATE TABLE orders (id int)");
  await fence.install(admin);
});
after(() => admin.end());

for (const way of Object.keys(ways)) {
  test(`${way} is fenced only in a block`, async () => {
    let db;
    const job = async () => {
      db = await open(way);
      await insert(db, 1);
      await overtake();
      await insert(db, 2);
    };
    await assert.rejects(client.withLock(`modules/${way.replaceAll(" ", "-")}`, (lock) => fence.attach(lock, job)), StaleToken);
    await insert(db, 3);
    await end(db);
    assert.deepEqual(await takeIds(), [1, 3]);
  });
}

test("two connections of a block write while an earlier transaction is open", async () => {
  const [outer, inner] = await Promise.all([1, 2].map(() => open("connection of the module")));
  await driver.begin(outer);
  await client.withLock("modules/two", (lock) => fence.attach(lock, () => insert(outer, 1).then(() => insert(inner, 2))));
  await driver.rollback(outer);
  await Promise.all([outer, inner].map(end));
  assert.deepEqual(await takeIds(), [2]);
});

test("a connection that the ORM closes after a takeover says why", { skip: isMysql }, async () => {
  const db = await open("connection of the module");
  const closed = new Promise((resolve) => db.once("error", () => resolve(end(db))));
  const job = async () => {
    await driver.begin(db);
    await insert(db, 1);
    await overtake();
    await closed;
    await insert(db, 2);
  };
  await assert.rejects(client.withLock("modules/closed", (lock) => fence.attach(lock, job)), StaleToken);
});

test("the module keeps its other members", () => {
  assert.equal(isMysql ? wrapped.escape : wrapped.types, isMysql ? plain.escape : plain.types);
  if (!isMysql) assert.ok(single(wrapped) instanceof pg.Client && single(pg) instanceof wrapped.Client);
});

test("a connection of a pool is refused", async () => {
  const db = await driver.connect(admin);
  assert.throws(() => fence.wrap(db), /belongs to no pool/);
  db.release();
});

test("a full pool is waited for once a block has used two connections", async () => {
  const pool = fence.wrap(driver.open({ ...settings, size: 2 }));
  for (const isFull of [false, true]) {
    const outer = await driver.connect(pool);
    await driver.begin(outer);
    await driver.execute(outer, "SELECT 1");
    const busy = isFull && await driver.connect(pool);
    await client.withLock("modules/full", (lock) => {
      if (busy) setTimeout(() => busy.release(), 100);
      return fence.attach(lock, () => insert(outer, 1).then(() => insert(pool, 2)));
    });
    await driver.rollback(outer);
    outer.release();
  }
  await end(pool);
  assert.deepEqual(await takeIds(), [2, 2]);
});
