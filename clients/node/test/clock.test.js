// A test's fake timers neither end a lease or a wait, nor keep them from ending.

import assert from "node:assert/strict";
import { once } from "node:events";
import { performance } from "node:perf_hooks";
import process from "node:process";
import { test } from "node:test";
import { connect, LockLost, LockTimeout } from "../index.js";

const DAY_MS = 86_400_000;
// Node.js 18.18 has no fake timers.
const options = { skip: Number.parseInt(process.versions.node) < 20, timeout: 60_000 };

function fakeTime(t) {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval", "setImmediate", "Date"] });
  t.mock.method(performance, "now", () => Date.now());
}

test("a moved clock loses no lock", options, async (t) => {
  fakeTime(t);
  await connect({ ttl: 60_000 }).withLock("clock/moved", (lock) => {
    t.mock.timers.tick(DAY_MS);
    lock.check();
  });
});

test("a frozen clock prolongs no wait and no hold", options, async (t) => {
  fakeTime(t);
  const held = connect({ ttl: 60_000 }).withLock("clock/frozen", { holdMax: 4_000 }, async (lock) => {
    const ended = once(lock.signal, "abort");
    await assert.rejects(connect().lock("clock/frozen", { timeout: 100 }), LockTimeout);
    await ended;
  });
  await assert.rejects(held, LockLost);
});
