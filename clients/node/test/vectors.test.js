// Checks the client against clients/vectors.json, which has test cases for the rules that all clients share.

import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { pollHedgeDelay, renewHedgeDelay } from "../lib/cluster.js";
import { decide, isStuck } from "../lib/decide.js";
import { Lease, measureBootAhead, now } from "../lib/lease.js";
import { checkKey, parseKeys, withKey } from "../lib/once.js";
import { decode } from "../lib/response.js";

const vectors = JSON.parse(readFileSync(new URL("../../vectors.json", import.meta.url)));
// A moment on both clocks, in milliseconds: the steady (monotonic) clock and the wall clock.
const at = (steady, wall = steady) => ({ steady, overall: wall });
const lease = (sent, safe_ms, renew_ms) => new Lease({ sent, body: { safe_ms, renew_ms } });

test("a renewal is due within the lease", () => {
  for (const { safe_ms, first_safe_ms, renew_ms } of vectors.lease.cases) {
    assert.equal(lease(at(0), safe_ms, renew_ms).untilRenewal(at(0)), renew_ms);
    assert.ok(lease(at(0), first_safe_ms, renew_ms).untilRenewal(at(0)) < first_safe_ms);
  }
});

test("the remaining time uses both clocks", () => {
  for (const { why, safe_ms, steady, wall, remaining_ms } of vectors.remaining.cases) {
    assert.equal(lease(at(steady[0], wall[0]), safe_ms).remaining(at(steady[1], wall[1])), remaining_ms, why);
  }
});

test("a step of the wall clock takes nothing from a lease", { skip: process.platform !== "linux" }, (t) => {
  const granted = lease(now(), 3_600_000);
  const tomorrow = Date.now() + 86_400_000;
  t.mock.method(Date, "now", () => tomorrow);
  assert.ok(granted.remaining() > 0);
});

test("a late response keeps the longer lease", () => {
  for (const { answers, safe_until } of vectors.renewals.cases) {
    const leases = answers.map(({ sent, safe_ms }) => lease(at(sent), safe_ms));
    assert.equal(leases.reduce((current, next) => current.extended(next, next.sent)).remaining(at(0)), safe_until);
  }
});

// The hedge delay is how long the client waits for a node before it also asks the next one.
test("the hedge delay depends on the TTL", () => {
  for (const { ttl_ms, renew, poll } of vectors.hedge_delay.cases) {
    assert.deepEqual([renewHedgeDelay(ttl_ms), pollHedgeDelay(ttl_ms)], [renew, poll]);
  }
});

test("responses are classified", () => {
  const actions = { LockTimeout: "timeout", LockLost: "lost", PalisadeError: "error" };
  for (const { status, title, page, do: expected } of vectors.answers.cases) {
    const { error, isFinal } = decode("node", status, page ?? JSON.stringify({ title }));
    assert.equal(error ? isFinal ? actions[error.name] : "another node" : "done", expected, title ?? page);
  }
});

test("each outcome has its action for each kind of request", () => {
  for (const row of vectors.decisions.cases) {
    const flags = { hasTimedOut: row.timed_out, isAlone: row.alone, isSessionOver: row.session_over, isStuck: row.stuck };
    const outcome = { scope: row.scope, status: row.status, title: row.title, ...flags };
    for (const kind of Object.keys(vectors.decisions.requests).filter((each) => each in row)) {
      assert.equal(decide(kind, outcome), row[kind], `${kind} in ${JSON.stringify(row)}`);
    }
  }
});

test("a release is stuck only after a late renewal", () => {
  for (const { ttl_ms, first_failure, renewal_sent, stuck } of vectors.stuck.cases) {
    assert.equal(isStuck({ ttl: ttl_ms, firstFailure: first_failure, renewalSent: renewal_sent }), stuck);
  }
});

test("the boot clock is read at most three times", () => {
  for (const { why, previous, readings, boot_ahead, used } of vectors.boot_clock.cases) {
    let count = 0;
    const read = () => readings[count++] ?? assert.fail("this reading fails");
    assert.deepEqual([measureBootAhead(read, previous), count], [boot_ahead, used], why);
  }
});

test("the keys of once are checked", () => {
  for (const { text, times, valid } of vectors.once_keys.cases) {
    if (valid) checkKey(text.repeat(times));
    else assert.throws(() => checkKey(text.repeat(times)), { code: "BAD_ARGUMENT" }, JSON.stringify(text));
  }
});

test("the record of once is read and extended", () => {
  for (const { checkpoint, key, do: expected, saved } of vectors.once_records.cases) {
    if (expected === "refuse") assert.throws(() => parseKeys("job", checkpoint), /checkpoint/, checkpoint);
    else assert.equal(parseKeys("job", checkpoint).includes(key), expected === "skip", checkpoint);
    if (saved) assert.equal(withKey(parseKeys("job", checkpoint), key), saved);
  }
});

test("the record of once keeps the newest keys that fit", () => {
  for (const { fill, kept } of vectors.once_limits.cases) {
    const filled = (start) => start + fill.repeat(Math.floor((100 - start.length) / Buffer.byteLength(fill)));
    const keys = Array.from({ length: 100 }, (_, run) => filled(String(run)));
    assert.deepEqual(keys.reduce((record, key) => JSON.parse(withKey(record, key)), []), keys.slice(-kept), fill);
  }
});
