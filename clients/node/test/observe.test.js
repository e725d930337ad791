// Checks the iterator of `observe`. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { connect } from "../index.js";
import { run, until } from "./helpers.js";
import { answer, startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });

test("return ends a pending next, and closes the connection", async (t) => {
  const proxy = await startProxy(t);
  const { signal } = new AbortController();
  let isWaiting = false;
  proxy.intercept = ({ fields }) => (isWaiting = Boolean(fields.locks[0].version));
  const holders = proxy.connect({ ttl: 600_000 }).observe("observed/return", { signal });
  assert.deepEqual(await holders.next(), { value: null, done: false });
  const pending = holders.next();
  await until(() => isWaiting);
  holders.return();
  assert.deepEqual(await pending, { value: undefined, done: true });
  await until(() => proxy.sockets.size === 0);
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});

test("a signal ends its observers with its reason", async () => {
  const controller = new AbortController();
  const start = () => client.observe("observed/signal", { signal: controller.signal });
  const observers = Array.from({ length: 20 }, start);
  await Promise.all(observers.map((holders) => holders.next()));
  const pending = observers[0].next();
  assert.equal(getEventListeners(controller.signal, "abort").length, 1);
  controller.abort(new RangeError());
  await Promise.all([pending, observers[1].next(), start().next()].map((next) => assert.rejects(next, RangeError)));
});

test("a slow observer skips to the latest holder", async (t) => {
  const [slow, fast] = [1, 2].map(() => client.observe("observed/slow"));
  t.after(() => Promise.all([slow.return(), fast.return()]));
  await Promise.all([slow.next(), fast.next()]);
  await client.withLock("observed/slow", () => fast.next());
  await client.withLock("observed/slow", { metadata: "latest" }, async () => {
    for await (const holder of fast) if (holder?.metadata === "latest") break;
    assert.deepEqual((await slow.next()).value, await client.holder("observed/slow"));
  });
});

test("a stream of new observers doesn't starve the first", async (t) => {
  const proxy = await startProxy(t);
  const own = proxy.connect();
  const observers = [own.observe("observed/first")];
  t.after(() => Promise.all(observers.map((holders) => holders.return())));
  proxy.intercept = () => {
    if (observers.length === 50) return false;
    observers.push(own.observe(`observed/${observers.length}`));
    observers.at(-1).next();
    return false;
  };
  await observers[0].next();
  proxy.intercept = () => false;
  assert.ok(observers.length < 50);
});

test("all observers get a holder, except for the one beyond the limit", async () => {
  const own = connect();
  const first = async (number) => {
    for await (const holder of own.observe(`observed/many/${number}`)) return holder;
  };
  const results = [...Array(1_001).keys(), 0].map(first);
  await assert.rejects(results.splice(1_000, 1)[0], { code: "LIMIT_REACHED" });
  assert.deepEqual(await Promise.all(results), Array(1_001).fill(null));
});

test("an iterator that becomes garbage makes room for another, and one that is awaited continues", async (t) => {
  const program = run(
    t,
    `const client = connect();
    const follow = async () => {
      for await (const holder of client.observe("observed/kept")) if (holder) return;
    };
    const followed = follow();
    await Promise.all(Array.from({ length: 999 }, (_, number) => client.observe(\`observed/dropped/\${number}\`).next()));
    collect();
    while (!await client.observe("observed/another").next().catch(() => false)) await new Promise(setImmediate);
    await client.withLock("observed/kept", () => followed);`,
  );
  await program.exitsWith(0);
});

test("a waiting observer keeps the process alive until it stops", async (t) => {
  const program = run(
    t,
    `for await (const holder of connect().observe("observed/alive")) {
      console.log(holder?.metadata ?? "none");
      if (holder) break;
    }`,
  );
  await program.prints(/^none$/);
  await client.withLock("observed/alive", { metadata: "me" }, () => program.prints(/^me$/));
  await program.exitsWith(0);
});

test("an observer repeats a response with wrong types", async (t) => {
  const proxy = await startProxy(t);
  const bodies = [{ index: 1, changed: [null] }, { index: 1, changed: [], failed: {} }, { granted: [] }];
  proxy.intercept = ({ socket }) => bodies.length > 0 && answer(socket, 200, bodies.pop());
  const holders = proxy.connect().observe("observed/types");
  t.after(() => holders.return());
  assert.equal((await holders.next()).value, null);
});

test("wrong arguments of observe are rejected at once", () => {
  for (const values of [[], [["a"]], ["\ud800"], ["a", { timeout: 1 }]]) {
    assert.throws(() => client.observe(...values), { code: "BAD_ARGUMENT" });
  }
});
