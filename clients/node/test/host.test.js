// Checks the client's life in a program: garbage, signals, workers and listeners. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { Worker } from "node:worker_threads";
import { connect } from "../index.js";
import { IMPORT, post, run, temporaryFolder, until } from "./helpers.js";
import { startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });

test("a lock that has lost a Promise.race is released", async (t) => {
  const program = run(
    t,
    `const client = connect();
    await client.withLock("race/other", async (other) => {
      await client.withLock("race", () => Promise.race([client.lock("race"), "too late"]));
      collect();
      await new Promise((resolve) => process.once("warning", resolve));
      await client.withLock("race", () => other.check());
    });`,
  );
  assert.match(await program.exitsWith(0), /LOCK_FORGOTTEN.*race became garbage.*gives it up/);
});

test("a dropped lock that is alone ends with its lock-delay", async (t) => {
  const program = run(t, `await connect({ ttl: 5_000 }).lock("dropped", { lockDelay: 60_000 }).then(collect);`);
  assert.match(await program.exitsWith(0), /LOCK_FORGOTTEN/);
  await until(async () => await client.holder("dropped") === null);
  await assert.rejects(client.lock("dropped", { timeout: 0 }), { code: "IN_LOCK_DELAY" });
});

test("a program that keeps only a part of a lock keeps the lock", async (t) => {
  const parts = ["token", "slot", "sequencer", "signal"];
  const program = run(
    t,
    `const client = connect();
    let warnings = 0;
    process.on("warning", () => ++warnings === 4 && client.withLock("kept/last", () => console.log("collected")));
    await new Promise((held) => client.withLock("kept/callback", () => new Promise(() => held())));
    await Promise.all(${JSON.stringify(parts)}.map(async (part) => void (await client.lock("kept/" + part))[part]));
    collect();`,
  );
  await program.prints(/collected/);
  for (const part of [...parts, "callback"]) assert.ok(await client.holder(`kept/${part}`), part);
});

test("copies and logs of a lock have its token", async () => {
  await client.withLock("copied", (lock) => {
    assert.deepEqual({ ...lock }, { name: "copied", token: lock.token, slot: 0 });
    assert.match(inspect(lock), new RegExp(`token: ${lock.token}`));
  });
});

test("a client that is garbage closes its connections", async (t) => {
  const proxy = await startProxy(t);
  const program = run(
    t,
    `process.stdin.resume();
    await connect({ context: "${proxy.context}" }).withLock("garbage", () => {});
    collect();
    console.log("released");`,
  );
  await program.prints(/released/);
  await until(() => proxy.sockets.size === 0);
  program.stdin.end();
  await program.exitsWith(0);
});

test("waiters finish while a program drains after SIGTERM", async (t) => {
  const program = run(
    t,
    `const stopping = new Promise((resolve) => process.once("SIGTERM", resolve));
    const client = connect();
    await Promise.all([1, 2, 3].map(() => client.withLock("drain", () => (console.log("held"), stopping))));`,
  );
  await program.prints(/held/);
  await until(async () => (await post("get_lock", { lock: "drain" })).body.lock.queue.length === 2);
  program.kill("SIGTERM");
  await program.prints(/held/);
  await program.prints(/held/);
  await program.exitsWith(0);
  assert.equal(await client.holder("drain"), null);
});

test("the workers of node:cluster take turns and exit", async (t) => {
  const program = run(
    t,
    `import cluster from "node:cluster";
    const client = connect();
    await client.withLock("forked", () => cluster.isPrimary ? [cluster.fork(), cluster.fork()] : console.log("held"));
    cluster.worker?.disconnect();`,
  );
  await program.prints(/held/);
  await program.prints(/held/);
  await program.exitsWith(0);
});

test("the lock of a terminated worker thread expires", async (t) => {
  const path = join(temporaryFolder(t), "worker.mjs");
  const code = `import { parentPort } from "node:worker_threads";
    await connect({ ttl: 3_000 }).withLock("thread", { lockDelay: 0 }, () => new Promise(() => parentPort.postMessage("held")));`;
  writeFileSync(path, IMPORT + code);
  const worker = new Worker(path);
  await once(worker, "message");
  await worker.terminate();
  await client.withLock("thread", { timeout: 50_000 }, () => {});
});

test("a listener that throws leaves the other locks alone", async (t) => {
  const program = run(
    t,
    `const client = connect();
    process.on("uncaughtException", (error) => console.log(error.message));
    await client.withLock("throws/other", async () => {
      await client.withLock("throws", ({ signal }) => signal.addEventListener("abort", () => { throw new Error("mine"); }));
      await client.withLock("throws", { timeout: 0 }, () => {});
    });`,
  );
  await program.prints(/mine/);
  await program.exitsWith(0);
});

test("the first listener finds all locks of a session lost", async (t) => {
  const proxy = await startProxy(t);
  const own = proxy.connect({ ttl: 30_000 });
  const first = await own.lock("listener/1");
  const second = await own.lock("listener/2");
  let remaining;
  first.signal.addEventListener("abort", () => (remaining = second.remaining));
  proxy.answerOnce(410, { title: "SESSION_ENDED" });
  await own.withLock("listener/3", () => {});
  assert.equal(remaining, 0);
});

test("an abort at any moment leaves no lock behind", async () => {
  await client.withLock("aborted/other", async () => {
    for (let delay = 0; delay < 40; delay++) {
      const taken = client.withLock("aborted", { signal: AbortSignal.timeout(delay) }, () => {});
      await taken.catch((error) => assert.equal(error.name, "TimeoutError"));
    }
    await client.withLock("aborted", { timeout: 50_000 }, () => {});
  });
});

test("a wrong argument fails only its own call", async () => {
  assert.throws(() => connect({ clientName: 1n }), { code: "BAD_ARGUMENT" });
  const signal = new AbortController();
  for (let count = 0; count < 3; count++) await assert.rejects(client.holder("wrong", { signal }), { code: "BAD_ARGUMENT" });
  for (const options of [{ signal }, { holdMax: 0 }, { holdMax: 999 }, { holdMax: "5s" }]) {
    await assert.rejects(client.lock("wrong", options), { code: "BAD_ARGUMENT" });
  }
  assert.equal(await client.holder("wrong"), null);
});
