// These tests need a cluster, which ../check starts. They cover what is specific to Node.js, such as signals and the
// event loop. clients/conformance tests the behavior that all clients share.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { connect, LockLost } from "../index.js";
import { findSettings } from "../lib/settings.js";
import { breakLock, until } from "./helpers.js";
import { startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });

test("withLock releases after a result and after an error", async () => {
  assert.equal(await client.withLock("result", () => 7), 7);
  await assert.rejects(client.withLock("error", () => Promise.reject(new RangeError())), RangeError);
  assert.deepEqual([await client.holder("result"), await client.holder("error")], [null, null]);
});

test("withLock reports a loss that the work didn't notice", async () => {
  await assert.rejects(client.withLock("unnoticed", () => breakLock("unnoticed")), LockLost);
});

test("a blocked event loop loses the lock", async () => {
  const work = (lock) => {
    const sleeping = sleep(60_000, undefined, { signal: lock.signal });
    // This blocks the event loop for the whole TTL, so no renewal can run.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000);
    assert.throws(() => lock.check(), LockLost);
    return sleeping;
  };
  await assert.rejects(connect({ ttl: 3_000 }).withLock("blocked", { lockDelay: 0 }, work), LockLost);
});

test("aborting the wait's signal after the grant keeps the lock", async () => {
  const waiting = new AbortController();
  const lock = await client.lock("signal", { signal: waiting.signal });
  assert.deepEqual(getEventListeners(waiting.signal, "abort"), []);
  waiting.abort();
  lock.check();
  await lock[Symbol.asyncDispose]();
  assert.deepEqual([lock.signal.reason.code, lock.remaining, await client.holder("signal")], ["UNLOCKED", 0, null]);
});

// The second request for "inner" has to wait, because the test holds that lock. Unlocking "outer" aborts its signal.
test("the signal of another lock ends a wait", async () => {
  await client.withLock("inner", async () => {
    const outer = await client.lock("outer");
    await Promise.all([assert.rejects(client.lock("inner", { signal: outer.signal }), LockLost), outer.unlock()]);
  });
});

test("wrong options are rejected", async () => {
  for (const options of [{ ttl: 10 }, ["a:1"]]) assert.throws(() => connect(options), { code: "BAD_ARGUMENT" });
  for (const options of [{ timeoutMs: 1 }, { timeout: NaN }, { timeout: 2 ** 31 }, 5]) {
    await assert.rejects(client.withLock("options", options, () => {}), { code: "BAD_ARGUMENT" });
  }
});

test("a timeout without a cluster is UNAVAILABLE", async () => {
  await assert.rejects(connect({ endpoints: ["127.0.0.1:1"] }).lock("nowhere", { timeout: 3_000 }), { code: "UNAVAILABLE" });
});

test("logs have no secrets", async () => {
  await client.withLock("logs", (lock) => {
    const text = inspect([client, lock], { depth: null }) + JSON.stringify([client, lock]);
    for (const secret of [findSettings({}).token, lock.sequencer]) assert.ok(!text.includes(secret));
  });
});

test("checks that share a signal use one listener, and are all aborted", async () => {
  const controller = new AbortController();
  const { signal } = controller;
  const start = () => Array.from({ length: 50 }, () => client.check("text", "shared-signal", { signal }));
  await Promise.all(start());
  assert.equal(getEventListeners(signal, "abort").length, 0);
  const checks = start();
  assert.equal(getEventListeners(signal, "abort").length, 1);
  controller.abort(new RangeError());
  await Promise.all(checks.map((check) => assert.rejects(check, RangeError)));
});

test("a check names the option that is a BigInt", async () => {
  await assert.rejects(client.check("text", "big", { token: 1n }), /token must be a number/);
});

test("calls of all kinds that share a signal use one listener", async (t) => {
  const proxy = await startProxy(t);
  const controller = new AbortController();
  const { signal } = controller;
  const calls = [];
  let jobs = 0;
  const job = (run) => {
    jobs++;
    return sleep(60_000, undefined, { signal: run.signal });
  };
  proxy.intercept = () => true;
  for (let count = 0; count < 12; count++) {
    calls.push(client.once(`shared-signal/${count}`, "a", { signal }, job));
    const silent = proxy.connect();
    calls.push(silent.lock("shared-signal", { signal }), ...[1, 2, 3].map(() => silent.holder("shared-signal", { signal })));
  }
  await until(() => jobs === 12);
  const listeners = getEventListeners(signal, "abort").length;
  controller.abort();
  await Promise.all(calls.map((call) => assert.rejects(call, { name: "AbortError" })));
  assert.deepEqual([listeners, getEventListeners(signal, "abort").length], [1, 0]);
});
