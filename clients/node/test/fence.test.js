// Checks which holds a fence accepts. tests/suites/wrappers tests the fence with real databases.

import assert from "node:assert/strict";
import { lstatSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { test } from "node:test";
import { connect, Fence, holdFromEnvironment } from "../index.js";
import { temporaryFolder } from "./helpers.js";

const client = connect();

/** Returns the key that the fence presents to the database. */
async function presented(fence, hold, step = "claim") {
  let key;
  await fence[step]({ query: (_, values) => (key = values) }, hold);
  return key;
}

function holdWith(variables, name) {
  Object.assign(process.env, variables);
  try {
    return holdFromEnvironment(name);
  } finally {
    for (const variable of Object.keys(variables)) delete process.env[variable];
  }
}

test("a fence rejects wrong arguments", async () => {
  for (const locks of [undefined, [], "", "orders*", "*/a"]) assert.throws(() => Fence.mysql(locks), { code: "BAD_ARGUMENT" });
  for (const options of [{ cluster: "A" }, { capacity: 0 }, { resource: "" }, { sharedWriters: "no" }, { lock: "a" }]) {
    assert.throws(() => Fence.postgres("a", options), { code: "BAD_ARGUMENT" });
  }
  await assert.rejects(presented(Fence.postgres("a"), { name: "a", token: 1, slot: 0 }), { code: "BAD_ARGUMENT" });
});

test("a fence checks the cluster, the lock and the mode", async () => {
  const cluster = await client.clusterId();
  await client.withLock("fence/a", { shared: true }, async (lock) => {
    assert.deepEqual(await presented(Fence.postgres("*", { cluster }), lock), [cluster, "fence/a", 0, lock.token]);
    await assert.rejects(presented(Fence.postgres("*", { cluster: "0".repeat(32) }), lock), { code: "WRONG_CLUSTER" });
    await assert.rejects(presented(Fence.postgres(["fence", "fence/a/*"]), lock), { code: "WRONG_LOCK" });
    await assert.rejects(presented(Fence.postgres("fence/*"), lock, "share"), { code: "WRONG_MODE" });
    await presented(Fence.postgres("fence/*", { sharedWriters: true }), lock, "share");
  });
});

test("the fence of a group accepts a shard from the environment", async () => {
  const lock = { PALISADE_LOCK: "orders/shards", PALISADE_TOKEN: "7", PALISADE_SLOT: "3" };
  const shard = holdWith({ ...lock, PALISADE_SHARD_COUNT: "4" });
  assert.deepEqual(await presented(Fence.postgres("orders"), shard), [await client.clusterId(), "orders/shards", 3, 7]);
  await assert.rejects(presented(Fence.postgres("orders", { capacity: 3 }), shard), { code: "WRONG_SLOT" });
  await assert.rejects(presented(Fence.postgres("orders"), holdWith(lock)), { code: "WRONG_LOCK" });
});

test("a hold from the environment ends with its file", async (t) => {
  const file = join(temporaryFolder(t), "sequencer");
  writeFileSync(file, "");
  const held = JSON.stringify([{ lock: "b", slot: 0, token: 8, sequencer: "" }]);
  const hold = holdWith({ PALISADE_LOCK: "a", PALISADE_TOKEN: "7", PALISADE_HELD: held, PALISADE_SEQUENCER_FILE: file }, "b");
  assert.equal((await presented(Fence.postgres("b"), hold)).at(-1), 8);
  rmSync(file);
  await assert.rejects(presented(Fence.postgres("b"), hold), { name: "LockLost" });
});

test("a hold from the environment takes a new sequencer from its file", (t) => {
  const file = join(temporaryFolder(t), "sequencer");
  writeFileSync(file, "new.other.new\n");
  const hold = holdWith({
    PALISADE_LOCK: "a",
    PALISADE_TOKEN: "7",
    PALISADE_SEQUENCER: "old.e30.old",
    PALISADE_SEQUENCER_FILE: file,
  });
  assert.equal(hold.sequencer, "old.e30.old");
  writeFileSync(file, "new.e30.new\n");
  assert.equal(hold.sequencer, "new.e30.new");
});

test("an environment without a valid hold is an error", () => {
  assert.throws(() => holdWith({ PALISADE_LOCK: "" }), { code: "NO_HOLD" });
  assert.throws(() => holdWith({ PALISADE_LOCK: "a", PALISADE_TOKEN: "7" }, "b"), { code: "NO_HOLD" });
  assert.throws(() => holdWith({ PALISADE_LOCK: "a", PALISADE_TOKEN: "x" }), { code: "BAD_ARGUMENT" });
});

test("the SQL is a copy of that in crates/fence, because npm leaves out symbolic links", () => {
  for (const store of ["postgres", "mysql"]) {
    assert.ok(lstatSync(new URL(`../sql/${store}.sql`, import.meta.url)).isFile());
    const original = new URL(`../../../crates/fence/src/adapters/${store}.sql`, import.meta.url);
    assert.ok(Fence[store]("orders").sql === readFileSync(original, "utf8"), `copy ${original} to clients/node/sql`);
  }
});
