// Checks the warnings for an outage and for a caller that waits for itself. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Fence } from "../index.js";
import { blackHole, collectWarnings, queueLength, until } from "./helpers.js";
import { startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });

/** Returns a signal that aborts once there is a warning, or after 20 s. */
function abortOnWarning(warnings) {
  const controller = new AbortController();
  const end = Date.now() + 20_000;
  until(() => warnings.length > 0 || Date.now() > end).then(() => controller.abort());
  return controller.signal;
}

test("a lock call whose packets are dropped warns and keeps waiting", async (t) => {
  const warnings = collectWarnings(t);
  const silent = connect({ endpoints: [await blackHole(t)], ttl: 30_000 });
  await assert.rejects(silent.lock("dropped", { signal: abortOnWarning(warnings) }), { name: "AbortError" });
  assert.match(warnings.join(), /^the request for dropped is waiting for the cluster: /);
});

test("an observer whose packets are dropped warns and keeps waiting", async (t) => {
  const warnings = collectWarnings(t);
  const silent = connect({ endpoints: [await blackHole(t)], ttl: 600_000 });
  await assert.rejects(silent.observe("dropped", { signal: abortOnWarning(warnings) }).next(), { name: "AbortError" });
  assert.match(warnings.join(), /^the observer of dropped is waiting for the cluster: /);
});

test("queued waiters share one warning for each outage", async (t) => {
  const warnings = collectWarnings(t);
  const proxy = await startProxy(t);
  const own = proxy.connect({ ttl: 30_000 });
  const blocker = await client.lock("outage");
  t.after(() => blocker.unlock());
  const waiters = [1, 2, 3].map(() => own.withLock("outage", () => {}));
  await until(async () => await queueLength("outage") === 3);
  for (const outages of [1, 2]) {
    proxy.intercept = ({ socket }) => socket.destroy();
    for (const socket of proxy.sockets) socket.destroy();
    await until(() => warnings.length >= outages);
    await sleep(600);
    proxy.intercept = () => false;
    await own.holder("outage");
    assert.equal(warnings.length, outages);
  }
  await Promise.all([blocker.unlock(), ...waiters]);
});

test("neither a long queue nor a call that fails is an outage", async (t) => {
  const warnings = collectWarnings(t);
  const blocker = await client.lock("queue");
  t.after(() => blocker.unlock());
  await Promise.all([
    assert.rejects(client.lock("queue", { timeout: 4_500 }), { name: "LockTimeout" }),
    assert.rejects(connect({ endpoints: ["127.0.0.1:1"], ttl: 30_000 }).lock("queue"), { code: "UNAVAILABLE" }),
  ]);
  assert.deepEqual(warnings, []);
});

const SELF_WAITS = {
  "exclusive inside shared": (name, signal) => client.withLock(name, { shared: true }, () => client.lock(name, { signal })),
  "another client in a job": (name, signal) => client.once(name, "a", () => connect().withLock(name, { signal }, assert.fail)),
  "a set inside a lock": (name, signal) => client.withLock(name, () => client.lockAll([`${name}/free`, name], { signal })),
  "a lock inside a set": (name, signal) =>
    client.withLocks([`${name}/first`], { shared: [name] }, () => client.lock(name, { signal })),
  "deep inside a fenced scope": (name, signal) => {
    const descend = async (depth) => await (depth > 0 ? Promise.all([descend(depth - 1)]) : client.lock(name, { signal }));
    return client.withLock(name, (lock) => Fence.postgres(name).attach(lock, () => descend(30)));
  },
  "shared behind a queued writer": (name, signal) =>
    client.withLock(name, { shared: true }, async () => {
      connect().withLock(name, () => {});
      await until(async () => await queueLength(name) === 1);
      await client.lock(name, { shared: true, signal });
    }),
};

for (const [index, [title, waitForItself]] of Object.entries(SELF_WAITS).entries()) {
  test(`a callback that waits for its own lock is warned: ${title}`, async (t) => {
    const warnings = collectWarnings(t);
    await assert.rejects(waitForItself(`own/${index}`, abortOnWarning(warnings)), { name: "AbortError" });
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], new RegExp(`waiting for own/${index}, which it already holds`));
  });
}

test("tasks that the holder doesn't wait for get no warning", async (t) => {
  const warnings = collectWarnings(t);
  const tasks = [];
  const holder = client.withLock("tasks", async () => {
    tasks.push(client.withLock("tasks", () => {}));
    await until(async () => await queueLength("tasks") === 2);
    await sleep(2_200);
  });
  await until(() => tasks.length === 1);
  tasks.push(client.withLock("tasks/other", () => client.withLock("tasks", () => {})));
  await Promise.all([holder, ...tasks]);
  assert.deepEqual(warnings, []);
});
