// Tests nested scopes, full pools and servers that can't claim. test_drivers.py starts the servers.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { connect as connectTo, createServer } from "node:net";
import process from "node:process";
import { after, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Fence, holdFromEnvironment } from "palisade-locks";
import { mysql } from "./mysql.js";
import { currentBlocks } from "./node_modules/palisade-locks/lib/scope.js";
import { postgres } from "./postgres.js";

const address = JSON.parse(process.env.ADDRESS);
const { store } = address;
const driver = { mysql, postgres }[store];
const fence = Fence[store]("holds/*");
const admin = driver.open({ ...address, size: 1 });
const base = driver.open({ ...address, size: 3 });
const pool = fence.wrap(base);
const client = connect();
const only = (wanted) => ({ skip: store !== wanted });
const INSERT = "INSERT INTO orders VALUES (1)";
let names = 0;

const count = async (db = admin) => (await driver.execute(db, "SELECT id FROM orders")).length;
const write = (db = pool) => execute(db, INSERT);
const nested = ([hold, ...inner], work) => hold ? fence.attach(hold, () => nested(inner, work)) : work();

async function execute(db, ...texts) {
  for (const text of texts) await driver.execute(db, text);
}

async function lock(t, { prefix = "holds", ...options } = {}) {
  const hold = await client.lock(`${prefix}/${store}-${++names}`, options);
  t.after(() => hold.unlock().catch(() => {}));
  return hold;
}

async function overtake({ name, slot, token }) {
  const claim = `palisade_claim('${await client.clusterId()}', '${name}', ${slot}, ${token + 1000})`;
  await execute(admin, `${store === "mysql" ? "CALL" : "SELECT"} ${claim}`);
}

function newPool(t, settings) {
  const own = driver.open({ ...address, ...settings });
  t.after(() => void own.end());
  return fence.wrap(own);
}

async function borrow(t, from = pool) {
  const db = await driver.connect(from);
  t.after(() => db.release());
  return db;
}

before(async () => {
  await execute(admin, "CREATE TABLE orders (id int)");
  await fence.install(admin);
});
beforeEach(() => execute(admin, "DELETE FROM orders"));
after(() => [admin, base].forEach((each) => each.end()));

const NESTINGS = {
  "a bound pool": (outer, inner) => fence.attach(outer, () => write(fence.wrap(base, inner))),
  "another fence object": (outer, inner) => Fence[store](outer.name).attach(outer, () => fence.attach(inner, write)),
  "another inner fence object": (outer, inner) => fence.attach(outer, () => Fence[store](inner.name).attach(inner, write)),
  maintenance: (outer, inner) =>
    nested([outer, inner], () => execute(pool, `ANALYZE ${store === "mysql" ? "TABLE" : ""} orders`)),
};
for (const [way, run] of Object.entries(NESTINGS)) {
  test(`the outer hold is checked with ${way}`, async (t) => {
    const [outer, inner] = [await lock(t), await lock(t)];
    await run(outer, inner);
    await overtake(outer);
    await assert.rejects(run(outer, inner), { code: "STALE", lock: outer.name });
    inner.check();
  });
}

test("an outer shared hold is checked, but isn't enough to write", async (t) => {
  const [shared, inner] = [await lock(t, { shared: true }), await lock(t)];
  await nested([shared, inner], write);
  await assert.rejects(nested([inner, shared], write), { code: "WRONG_MODE" });
  await overtake(shared);
  await assert.rejects(nested([shared, inner], write), { code: "STALE", lock: shared.name });
  assert.equal(await count(), 1);
});

test("an outer hold counts if its release finds it lost", async (t) => {
  const [outer, inner] = [await lock(t), await lock(t)];
  // The release starts before the client can hear of the break, because this call blocks the event loop.
  execFileSync(process.env.PALISADE_BIN, ["admin", "break", outer.name, "--yes"], { stdio: "ignore" });
  await assert.rejects(outer.unlock(), { name: "LockLost" });
  await assert.rejects(nested([outer, inner], write), { name: "LockLost" });
});

test("a rejection spares another lock with the same token", only("postgres"), async (t) => {
  // A command that runs under several locks gets one token for all of them.
  const { name, token } = await lock(t);
  const second = { lock: `${name}-second`, slot: 0, token };
  Object.assign(process.env, { PALISADE_LOCK: name, PALISADE_TOKEN: token, PALISADE_HELD: JSON.stringify([second]) });
  const [outer, inner] = [holdFromEnvironment(), holdFromEnvironment(second.lock)];
  const reject = `SELECT palisade_share('${await client.clusterId()}', '${inner.name}', 0, ${inner.token}, ${inner.token + 1})`;
  await assert.rejects(nested([outer, inner], () => execute(pool, reject)), { code: "STALE", lock: inner.name });
  outer.check();
});

test("a lock of a lost set can't write after a successor's claim", async (t) => {
  const [first, second, shared] = ["first", "second", "shared"].map((name) => `holds/${store}-set-${name}`);
  const locks = await connect({ ttl: 600_000 }).lockAll([first, second], { shared: [shared], lockDelay: 0 });
  t.after(() => locks.unlock().catch(() => {}));
  await fence.attach(locks.get(second), write);
  await assert.rejects(fence.attach(locks.get(shared), write), { code: "WRONG_MODE" });
  // With its long TTL, the client doesn't hear of the break, so only the database can reject the write.
  execFileSync(process.env.PALISADE_BIN, ["admin", "break", second, "--yes", "--lock-delay", "0s"], { stdio: "ignore" });
  await client.withLock(second, (successor) => fence.attach(successor, write));
  await assert.rejects(fence.attach(locks.get(second), write), { code: "STALE", lock: second });
  await assert.rejects(fence.attach(locks.get(first), write), { name: "LockLost" });
  assert.equal(await count(), 2);
  assert.notEqual(await client.holder(first), null);
  await assert.rejects(locks.unlock(), { name: "LockLost" });
  assert.equal(await client.holder(first), null);
});

test("an outer hold that the fence doesn't cover is ignored", async (t) => {
  const [outer, inner] = [await lock(t, { prefix: "other" }), await lock(t)];
  await overtake(outer);
  await Fence[store]("other/*").attach(outer, () => fence.attach(inner, write));
});

test("an outer hold can be released during the transaction", async (t) => {
  const [outer, inner] = [await lock(t), await lock(t)];
  const db = await borrow(t);
  await nested([outer, inner], async () => {
    await execute(db, "BEGIN", INSERT);
    await Promise.all([write(db), write(db), outer.unlock()]);
    await execute(db, INSERT, "COMMIT");
  });
  assert.equal(await count(), 4);
});

test("a transaction can go from one inner scope to the next", async (t) => {
  const [outer, first, second] = [await lock(t), await lock(t), await lock(t)];
  const db = await borrow(t);
  await nested([outer, first], () => execute(db, "BEGIN", INSERT));
  await assert.rejects(nested([outer, second], () => write(db)), { code: "REFUSED" });
  await first.unlock();
  await nested([outer, second], () => execute(db, INSERT, "COMMIT"));
  assert.equal(await count(), 2);
});

test("a task from a released scope can open its own", async (t) => {
  const second = Fence[store]("second/*");
  const [old, own, foreign] = [await lock(t), await lock(t), await lock(t, { prefix: "second" })];
  const events = new EventEmitter();
  const task = async () => {
    await fence.attach(own, write);
    await write(fence.wrap(pool, own));
    await second.attach(foreign, () => write(second.wrap(pool)));
    // This pool ignores the second fence, so the write would have no token.
    await assert.rejects(second.attach(foreign, write), { code: "UNLOCKED" });
  };
  const [late] = await fence.attach(old, () => [once(events, "wake").then(task)]);
  await old.unlock();
  events.emit("wake");
  await late;
  assert.equal(await count(), 3);
});

test("a job that schedules itself in its scope keeps one hold", async (t) => {
  const [outer, { name }] = [await lock(t), await lock(t)];
  const run = async (round) => {
    const hold = await client.lock(`${name}/job`);
    return await fence.attach(hold, async () => {
      await hold.unlock();
      return round < 5 ? await run(round + 1) : currentBlocks().length;
    });
  };
  assert.equal(await fence.attach(outer, () => run(0)), 2);
});

test("a scope waits for a pool that is full for a moment", async (t) => {
  const small = newPool(t, { size: 2 });
  const name = `holds/${store}-full`;
  await client.withLock(name, () => {});
  const [outer, busy] = [await borrow(t, small), await driver.connect(small)];
  await execute(outer, "BEGIN", "SELECT 1");
  await client.withLock(name, (hold) =>
    fence.attach(hold, async () => {
      await Promise.all([write(outer), sleep(100).then(() => busy.release())]);
      await write(small);
    }));
  await execute(outer, "ROLLBACK");
  assert.equal(await count(), 1);
});

/** Returns a pool with a new connection for each checkout, which goes to `route.port`. */
async function routedPool(t, route) {
  const router = createServer((socket) => {
    const server = connectTo(route.port, address.host);
    for (const [from, to] of [[socket, server], [server, socket]]) from.on("error", () => to.destroy()).pipe(to);
  });
  await once(router.listen(0, address.host).unref(), "listening");
  const routed = newPool(t, { port: router.address().port, size: 3 });
  routed.options.maxUses = 1;
  return routed;
}

test("a claim stays due after reads on a standby", only("postgres"), async (t) => {
  const standby = newPool(t, { port: address.standby, size: 1 });
  const [{ lsn }] = await driver.execute(admin, "SELECT pg_current_wal_lsn() AS lsn");
  const hasCaughtUp = () => driver.execute(standby, `SELECT 1 WHERE pg_last_wal_replay_lsn() >= '${lsn}'`).catch(() => []);
  while ((await hasCaughtUp()).length === 0) await sleep(50);
  const route = { port: address.standby };
  const routed = await routedPool(t, route);
  const [hold, stale] = [await lock(t), await lock(t)];
  const marks = () => driver.execute(admin, `SELECT 1 FROM palisade_marks WHERE lock = '${hold.name}'`);
  const read = async () => {
    await fence.attach(hold, () => count(routed));
    const db = await borrow(t, routed);
    await execute(db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1");
    await fence.attach(hold, () => execute(db, "SELECT 1", "COMMIT"));
    db.release();
  };
  await read();
  await fence.attach(stale, () => count(routed));
  await assert.rejects(fence.attach(hold, () => execute(routed, "VACUUM orders")), { code: "REFUSED" });
  assert.equal((await marks()).length, 0);

  route.port = address.port;
  await fence.attach(hold, () => count(routed));
  assert.equal((await marks()).length, 1);
  await overtake(stale);
  await assert.rejects(fence.attach(stale, () => write(routed)), { code: "STALE" });
  route.port = address.standby;
  await read();
});

test("a replica allows only READ ONLY transactions", only("mysql"), async (t) => {
  const hold = await lock(t);
  const db = await borrow(t);
  const marks = () => driver.execute(admin, `SELECT 1 FROM palisade_marks WHERE lock_name = '${hold.name}'`);
  await fence.attach(hold, async () => {
    await execute(admin, "SET GLOBAL read_only = ON");
    try {
      await assert.rejects(count(db), { name: "FenceError", message: /replica/ });
      await execute(db, "START TRANSACTION READ ONLY", "SELECT id FROM orders", "COMMIT");
      assert.equal((await marks()).length, 0);
    } finally {
      await execute(admin, "SET GLOBAL read_only = OFF");
    }
    await write(db);
  });
  assert.equal((await marks()).length, 1);
});

test("a spare connection gets its idle timeout back", only("mysql"), async (t) => {
  const small = newPool(t, { size: 2 });
  const db = await borrow(t, small);
  const timeout = "SELECT /*M! @@idle_write_transaction_timeout + */ 0 AS seconds";
  await execute(db, "BEGIN");
  await fence.attach(await lock(t), () => execute(db, INSERT, "COMMIT"));
  for (const each of [small, db]) assert.equal((await driver.execute(each, timeout))[0].seconds, 0);
});
