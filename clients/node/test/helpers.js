// Helpers that several tests share.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../index.js";
import { CALL_TIMEOUT_MS, Cluster } from "../lib/cluster.js";
import { findSettings } from "../lib/settings.js";

export function temporaryFolder(t) {
  const folder = mkdtempSync(join(tmpdir(), "palisade-"));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

let cluster;

/** Makes a call as root, and returns the result of `Cluster.call`. */
export function post(operation, fields) {
  cluster ??= new Cluster(findSettings({}));
  return cluster.call(operation, JSON.stringify(fields), { hedgeDelay: CALL_TIMEOUT_MS });
}

/** Waits for at most 50 s until a condition is true. */
export async function until(condition) {
  for (const end = Date.now() + 50_000; !await condition(); await sleep(50)) {
    assert.ok(Date.now() < end, `never true: ${condition}`);
  }
}

export async function breakLock(lock) {
  const request = { lock, token: (await connect().holder(lock)).token, lock_delay_ms: 0 };
  // The error is ignored: if the request is retried after it took effect, the retry fails. If the lock wasn't broken, the test
  // fails later.
  await post("break_lock", request);
}

/**
 * Starts a Node.js process, and kills it after 55 s. The client closes idle connections only after 60 s. So if an idle
 * connection keeps the process from exiting, the test fails.
 */
export function start(t, cwd, ...options) {
  const child = spawn(process.execPath, options, { cwd, timeout: 55_000, killSignal: "SIGKILL" });
  t.after(() => child.kill("SIGKILL"));
  const closed = once(child, "close");
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  let errors = "";
  child.stderr.on("data", (text) => (errors += text));
  return Object.assign(child, {
    async prints(pattern) {
      assert.match((await lines.next()).value ?? errors, pattern);
    },
    async exitsWith(code) {
      assert.deepEqual(await closed, [code, null], errors);
      return errors;
    },
  });
}
