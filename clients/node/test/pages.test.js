// Runs the examples and the code in the README against a cluster, which ../check starts.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { connect } from "../index.js";
import { breakLock, start, temporaryFolder, until } from "./helpers.js";
import { startProxy } from "./proxy.js";

const root = fileURLToPath(new URL("..", import.meta.url));
const read = (path) => readFileSync(join(root, path), "utf8");
const blocks = (language) =>
  [...read("README.md").matchAll(new RegExp("```" + language + "\n(.*?)```", "gs"))].map(([, code]) => code);
const isScheduledJob = (block) => block.includes("node-cron");

test("the first example of the README runs alone", async (t) => {
  const program = start(t, root, "--input-type=module", "--eval", blocks("js")[0]);
  await program.prints(/^fencing token: \d+$/);
  assert.equal(await program.exitsWith(0), "");
});

test("the code of the README runs, and the process ends", async (t) => {
  // tests/suites/wrappers/node runs the example with a fence, because it needs a driver and a database.
  const others = blocks("js").slice(1).filter((block) => !isScheduledJob(block) && !block.includes("Fence.postgres"));
  for (const block of blocks("ts")) assert.ok(read("test/types.ts").includes(block));
  const save = "function save({ token }) { if (!Number.isSafeInteger(token)) throw new TypeError(); }";
  const program = start(t, root, "--input-type=module", "--eval", [save, ...others].join("\n"));
  await program.prints(/verified token/);
  await program.prints(/the leader is at 10.0.0.5:8080/);
  await program.prints(/the leader is now nobody/);
  assert.equal(await program.exitsWith(0), "");
});

// node-cron is no dependency of the tests. Like its version 4.5, this stand-in passes the scheduled time as `date`, and drops a
// tick that is later than the tolerance. The first tick comes twice, as on two machines. Athens changes its clocks on 28 March.
test("early and late ticks of the README's job run once each", async (t) => {
  const cron = `process.env.TZ = "Europe/Athens";
  let now;
  class Date extends globalThis.Date {
    constructor(time = now) { super(time); }
    static now() { return now; }
  }
  const cron = {
    async schedule(pattern, task, { timezone, missedExecutionTolerance = 1000 }) {
      if (pattern !== "30 2 * * *" || timezone !== "UTC") throw new Error("the schedule has changed");
      for (const [day, delay] of [[25, -500], [25, 0], [26, 0], [27, 35 * 60_000], [28, 23 * 3_600_000], [29, 0]]) {
        const date = new Date(Date.UTC(2021, 2, day, 2, 30));
        now = date.getTime() + delay;
        if (delay <= missedExecutionTolerance) await task({ date, triggeredAt: new Date() });
      }
    },
  };`;
  const code = blocks("js").find(isScheduledJob).replace('import cron from "node-cron";', cron);
  const program = start(t, root, "--input-type=module", "--eval", `${code} function save() { console.error("saved"); }`);
  assert.equal(await program.exitsWith(0), "saved\n".repeat(5));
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

test("a follower learns who leads, and takes over", async (t) => {
  const lock = await connect().lock("scheduler/leader", { metadata: "10.0.0.9:80" });
  t.after(() => lock.unlock());
  const follower = start(t, root, "examples/leader.js");
  await follower.prints(/^following 10.0.0.9:80$/);
  await lock.unlock();
  await follower.prints(/leading with token/);
  follower.kill("SIGINT");
  await follower.exitsWith(0);
});

test("the leader survives an outage, and leads again", async (t) => {
  const proxy = await startProxy(t);
  const code = `process.env.PALISADE_CONTEXT = "${proxy.context}"; await import("./examples/leader.js");`;
  const leader = start(t, root, "--input-type=module", "--eval", code);
  let errors = "";
  leader.stderr.on("data", (text) => (errors += text));
  await leader.prints(/leading with token/);
  proxy.server.close().closeAllConnections();
  await leader.prints(/no longer leading/);
  await until(() => errors.includes("trying again") || leader.exitCode !== null);
  proxy.server.listen(proxy.port, "127.0.0.1");
  await leader.prints(/leading with token/);
  leader.kill("SIGINT");
  await leader.exitsWith(0);
});
