// Checks what is specific to Node.js in `once` and `holdMax`. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { connect } from "../index.js";
import { answer, startProxy } from "./proxy.js";

const client = connect({ ttl: 30_000 });

test("concurrent calls of once run a job one time", async () => {
  const { signal } = new AbortController();
  const keys = [];
  const job = (run) => {
    assert.ok(!inspect(run).includes(run.sequencer));
    keys.push(run.idempotencyKey);
  };
  const ran = await Promise.all([1, 2, 3].map(() => client.once("once/many", "a", { signal }, job)));
  assert.deepEqual([ran, keys], [[true, false, false], ["once/many:a"]]);
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});

test("a job that returns early after an abort runs again", async () => {
  const stopping = new AbortController();
  const job = (run) => {
    stopping.abort(new RangeError());
    assert.ok(run.signal.aborted);
  };
  await assert.rejects(client.once("once/aborted", "a", { signal: stopping.signal }, job), RangeError);
  assert.equal(await client.once("once/aborted", "a", () => {}), true);
});

test("a record that is refused says that the job may run again", async (t) => {
  const proxy = await startProxy(t);
  proxy.intercept = ({ fields, socket }) => fields.revision === 2 && answer(socket, 409, { title: "LIMIT_REACHED" });
  await assert.rejects(proxy.connect().once("once/full", "a", () => {}), { code: "LIMIT_REACHED", message: /may run again/ });
  assert.equal(await client.once("once/full", "a", { timeout: 0 }, () => {}), true);
});

test("once gives up if it can't read the record by its timeout", async (t) => {
  const proxy = await startProxy(t);
  proxy.intercept = ({ operation }) => operation === "get_lock";
  await assert.rejects(proxy.connect().once("once/unread", "a", { timeout: 500 }, assert.fail), { code: "UNAVAILABLE" });
  assert.equal(await client.once("once/unread", "a", () => {}), true);
});

test("wrong arguments of once are rejected", async () => {
  for (const rest of [[new Date(), assert.fail], ["\ud800", assert.fail], ["a"], ["a", { capacity: 2 }, assert.fail]]) {
    await assert.rejects(client.once("once/wrong", ...rest), { code: "BAD_ARGUMENT" });
  }
});

test("holdMax aborts a job that hangs, which then runs again", async () => {
  const hang = ({ signal, remaining }) => {
    assert.ok(remaining <= 2_000);
    return sleep(60_000, undefined, { signal });
  };
  await assert.rejects(client.once("once/hung", "a", { holdMax: 2_000, lockDelay: 0 }, hang), {
    name: "LockLost",
    message: /holdMax/,
  });
  assert.equal(await client.once("once/hung", "a", () => {}), true);
});

test("check notices holdMax while the event loop is blocked", async () => {
  const lock = await client.lock("limited", { holdMax: 1_000 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_000);
  assert.throws(() => lock.check(), { code: "LOCK_LOST", message: /holdMax/ });
});

test("the client's holdMax ends 1% early", async () => {
  const remaining = await connect({ ttl: 600_000 }).withLock("drift", { holdMax: 40_000 }, (lock) => lock.remaining);
  assert.ok(remaining > 20_000 && remaining <= 39_600, `${remaining} ms remain`);
});
