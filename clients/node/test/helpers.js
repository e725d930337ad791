// Helpers that several tests share.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import net from "node:net";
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
      const line = (await lines.next()).value ?? errors;
      assert.match(line, pattern);
      return line;
    },
    async exitsWith(code) {
      assert.deepEqual(await closed, [code, null], errors);
      return errors;
    },
  });
}

export const IMPORT = `import { connect } from ${JSON.stringify(new URL("../index.js", import.meta.url))};`;

/** Runs a program, which can call `collect` to have its garbage collected soon, and then each second. */
export function run(t, code) {
  const folder = temporaryFolder(t);
  const collect = "const collect = () => [setImmediate(gc), setInterval(gc, 1_000).unref()];";
  writeFileSync(join(folder, "main.mjs"), [IMPORT, collect, code].join("\n"));
  return start(t, folder, "--expose-gc", "main.mjs");
}

/** Returns an endpoint that drops all packets, because its process is blocked and its queue of new connections is full. */
export async function blackHole(t) {
  const code = `const server = require("node:net").createServer().listen({ host: "127.0.0.1", backlog: 1, port: 0 }, () => {
    require("node:fs").writeSync(1, server.address().port + "\\n");
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  });`;
  const port = Number(await start(t, tmpdir(), "--eval", code).prints(/^\d+$/));
  for (let count = 0; count < 2; count++) {
    await once(net.connect(port, "127.0.0.1").on("error", () => {}).unref(), "connect");
  }
  return `127.0.0.1:${port}`;
}

/** Returns a list that gets the warnings of the client until the end of the test. */
export function collectWarnings(t) {
  const warnings = [];
  t.mock.method(process, "emitWarning", (warning) => void warnings.push(String(warning)));
  return warnings;
}

export async function queueLength(lock) {
  return (await post("get_lock", { lock })).body.lock.queue.length;
}

/** Lets the program of `run` control its DNS through `fakeDns`. */
export const FAKE_DNS = `import { fakeDns } from ${JSON.stringify(new URL("./fake-dns.js", import.meta.url))};`;
