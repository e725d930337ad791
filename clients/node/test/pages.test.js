// Runs the examples and the code in the README against a cluster, which ../check starts.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect } from "../index.js";
import { breakLock, start, temporaryFolder } from "./helpers.js";

const root = fileURLToPath(new URL("..", import.meta.url));
const read = (path) => readFileSync(join(root, path), "utf8");
const blocks = (language) =>
  [...read("README.md").matchAll(new RegExp("```" + language + "\n(.*?)```", "gs"))].map(([, code]) => code);

test("the code of the README runs, and the process ends", async (t) => {
  const [fenced, ...others] = blocks("js").slice(0, -1);
  // tests/suites/wrappers/node runs this example, because it needs a driver and a database.
  assert.equal(fenced, read("examples/postgres.js"));
  for (const block of blocks("ts")) assert.ok(read("test/types.ts").includes(block));
  const save = "function save({ token }) { if (!Number.isSafeInteger(token)) throw new TypeError(); }";
  const program = start(t, root, "--input-type=module", "--eval", [save, ...others].join("\n"));
  await program.prints(/the leader is at 10.0.0.5:8080/);
  assert.equal(await program.exitsWith(0), "");
});

// node-cron is no dependency of the tests. It calls a task with the scheduled time as `date`, which this stand-in does twice.
test("the scheduled job of the README runs once for a tick", async (t) => {
  const cron = `const cron = {
    schedule: (_, task) => [1, 2].map(() => task({ date: new Date(0) })),
  };`;
  const code = blocks("js").at(-1).replace('import cron from "node-cron";', cron);
  const program = start(t, root, "--input-type=module", "--eval", `${code} function save() { console.error("saved"); }`);
  assert.equal(await program.exitsWith(0), "saved\n");
});

// The first job reads the counter and then loses its lock. The second job stores its higher token, so the database rejects the
// write of the first job.
test("the database rejects the stale job", async (t) => {
  const folder = temporaryFolder(t);
  const first = start(t, folder, join(root, "examples/fenced.js"));
  await first.prints(/read 0/);
  await breakLock("counter");
  const second = start(t, folder, join(root, "examples/fenced.js"));
  await second.prints(/read 0/);
  first.stdin.write("\n");
  assert.match(await first.exitsWith(1), /Error: rejected/);
  second.stdin.write("\n");
  await second.prints(/wrote 1/);
  await second.exitsWith(0);
});

test("the leader queues again, and resigns", async (t) => {
  const leader = start(t, root, "examples/leader.js");
  await leader.prints(/leading with token/);
  await breakLock("scheduler/leader");
  await leader.prints(/no longer leading/);
  await leader.prints(/leading with token/);
  leader.kill("SIGINT");
  await leader.exitsWith(0);
  assert.equal(await connect().holder("scheduler/leader"), null);
});
