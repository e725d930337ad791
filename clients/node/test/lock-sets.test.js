// Checks what is specific to Node.js in requests for several locks. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { connect, Fence } from "../index.js";
import { GRANT } from "../lib/hold.js";
import { breakLock, run, until } from "./helpers.js";
import { answer, forward, startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });
const holders = (names) => Promise.all(names.map((name) => client.holder(name)));

test("each lock of a set has its own name, mode and sequencer", async () => {
  const modes = (names, options) =>
    client.withLocks(names, options, async (locks) => {
      const check = (name) => client.check(locks.get(name).sequencer, name, { token: locks.get(name).token });
      assert.throws(() => locks.get("set/c"), { code: "BAD_ARGUMENT", message: /set\/c/ });
      assert.ok(!inspect(locks, { depth: null }).includes(locks.get("set/a").sequencer));
      return (await Promise.all(["set/a", "set/b"].map(check))).map(({ mode }) => mode);
    });
  assert.deepEqual(await modes(["set/b", "set/a"], {}), ["exclusive", "exclusive"]);
  assert.deepEqual(await modes(["set/b"], { shared: ["set/a"] }), ["shared", "exclusive"]);
  assert.deepEqual(await modes(["set/b", "set/a"], { shared: true }), ["shared", "shared"]);
});

test("a fence gets the name and the token of the chosen lock", async () => {
  await client.withLock("fenced/b", { shared: true }, async ({ token }) => {
    let key;
    const db = { query: (_, values) => (key = values) };
    await client.withLocks(
      ["fenced/a"],
      { shared: ["fenced/b"] },
      (locks) => Fence.postgres("*").claim(db, locks.get("fenced/b")),
    );
    assert.deepEqual(key.slice(1), ["fenced/b", 0, token]);
  });
});

test("unlocking one lock ends the whole set", async () => {
  const names = ["together/a", "together/b"];
  await client.withLocks(names, async (locks) => {
    const { signal } = locks;
    await locks.get("together/b").unlock();
    assert.equal(signal.reason.code, "UNLOCKED");
    assert.throws(() => locks.get("together/a").check(), { code: "UNLOCKED" });
    assert.deepEqual(await holders(names), [null, null]);
  });
});

test("withLocks reports a broken lock, and frees the others", async () => {
  const names = ["broken/a", "broken/b"];
  const own = connect({ ttl: 6_000 });
  const work = async (locks) => {
    await breakLock("broken/b");
    await until(() => locks.signal.aborted);
    assert.notEqual(await client.holder("broken/a"), null);
  };
  await own.withLock("broken/anchor", async () => {
    await assert.rejects(own.withLocks(names, work), {
      name: "LockLost",
      code: "LOCK_BROKEN",
      message: /broken\/a .*broken\/b /,
    });
    assert.deepEqual(await holders(names), [null, null]);
  });
});

test("a break that overtakes the grant of a set is noticed", async (t) => {
  const proxy = await startProxy(t);
  const own = proxy.connect({ ttl: 6_000 });
  await own.withLock("overtaken/anchor", async () => {
    let response;
    let pollsAfterBreak = 0;
    const breakOne = async (fields) => {
      const body = await forward("batch", fields);
      await breakLock("overtaken/b");
      await until(() => pollsAfterBreak > 1);
      proxy.intercept = () => false;
      return body;
    };
    proxy.intercept = async ({ operation, fields, socket }) => {
      if (operation === "poll" && response && await client.holder("overtaken/b") === null) pollsAfterBreak++;
      return operation === "batch" && answer(socket, 200, await (response ??= breakOne(fields)));
    };
    const work = (locks) => until(() => locks.signal.aborted);
    await assert.rejects(own.withLocks(["overtaken/a", "overtaken/b"], work), { code: "LOCK_BROKEN" });
  });
});

test("wrong arguments of a set fail before anything is sent", async () => {
  const nowhere = connect({ endpoints: ["127.0.0.1:1"] });
  const cases = [
    [[], {}, /between 1 and 64/],
    [Array.from({ length: 64 }, (_, number) => `${number}`), { shared: ["a"] }, /has 65/],
    [["a", "b"], { shared: ["b"] }, /lock b twice/],
    [["a"], { capacity: 2 }, /capacity/],
    ["ab", {}, /must be an array/],
    [["a"], { shared: "bc" }, /shared must be/],
    [["a", 1], {}, /must be a string/],
    [["a"], { timeout: -1 }, /timeout/],
  ];
  for (const [names, options, message] of cases) {
    await assert.rejects(nowhere.lockAll(names, options), { code: "BAD_ARGUMENT", message });
  }
});

test("a timeout names all locks", async () => {
  const lock = await client.lock("busy/b");
  await assert.rejects(client.lockAll(["busy/a", "busy/b"], { timeout: 100 }), {
    name: "LockTimeout",
    message: /busy\/a, busy\/b/,
  });
  await lock.unlock();
});

test("a set doesn't wait for a run that its caller must commit", async () => {
  const transaction = { hasWritten: () => Promise.resolve(true) };
  let openWork;
  await client.once("pending/b", "a", (job) => {
    openWork = job[GRANT]().openWork;
    openWork.add(transaction);
  });
  const locking = client.lockAll(["pending/a", "pending/b"], { timeout: 10_000 });
  await assert.rejects(locking, /commit or roll back first/).finally(() => openWork.remove(transaction));
});

test("a set becomes garbage only with the last of its locks", async (t) => {
  const program = run(
    t,
    `const client = connect();
    globalThis.kept = await client.lockAll(["kept/a", "kept/b"]).then((locks) => locks.get("kept/b"));
    await client.lockAll(["dropped/a", "dropped/b"]).then(collect);
    await client.withLocks(["dropped/a", "dropped/b"], () => {});
    kept.check();
    await kept.unlock();`,
  );
  const errors = await program.exitsWith(0);
  assert.match(errors, /LOCK_FORGOTTEN.*dropped\/a, dropped\/b became garbage/);
  assert.doesNotMatch(errors, /kept/);
});

test("a list of names for lock points to the right call", async () => {
  await assert.rejects(client.lock(["a", "b"]), /use withLocks or lockAll/);
});
