// Checks that work without a waiting caller doesn't delay the exit. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { blackHole, FAKE_DNS, run } from "./helpers.js";
import { answer, forward, startProxy } from "./proxy.js";

/** Each of the faults delays the exit by at least 3 s. */
const DELAY_MAX_MS = 2_500;

async function exitsPromptly(t, code) {
  const measure = `const end = performance.now();
    process.on("exit", () => console.log(Math.round(performance.now() - end)));`;
  const program = run(t, `${code}\n${measure}`);
  const delay = Number(await program.prints(/^\d+$/));
  await program.exitsWith(0);
  assert.ok(delay < DELAY_MAX_MS, `the process has ended ${delay} ms after its last statement`);
}

async function hangingNode(t) {
  const proxy = await startProxy(t);
  proxy.intercept = () => true;
  return proxy.endpoint;
}

const CALLS = {
  check: 'client.check("text", "exit", { signal })',
  lock: 'client.lock("exit", { signal })',
  observe: 'client.observe("exit", { signal }).next()',
  holder: 'client.holder("exit", { signal })',
};

describe("an aborted call doesn't delay the exit", { concurrency: 2 }, () => {
  for (const [fault, startNode] of Object.entries({ "a hanging node": hangingNode, "dropped packets": blackHole })) {
    for (const [name, call] of Object.entries(CALLS)) {
      test(`${name} with ${fault}`, async (t) => {
        await exitsPromptly(
          t,
          `delete process.env.PALISADE_CONTEXT;
          const client = connect({ endpoints: ["${await startNode(t)}"], ttl: 30_000 });
          const signal = AbortSignal.timeout(300);
          await ${call}.catch(() => {});`,
        );
      });
    }
  }
});

test("an observer that the program has dropped doesn't delay the exit", async (t) => {
  await exitsPromptly(t, `await connect().observe("exit").next();`);
});

test("the probes of other nodes don't delay the exit", async (t) => {
  const proxy = await startProxy(t);
  let isProbed = false;
  proxy.intercept = async ({ operation, fields, socket }) => {
    if (operation === "list_principals") return isProbed = true;
    if (operation === "get_status") return answer(socket, 200, { cluster_id: String(isProbed) });
    await sleep(150);
    return answer(socket, 200, await forward(operation, fields));
  };
  await exitsPromptly(
    t,
    `const client = connect({ context: "${proxy.context}", endpoints: ["${proxy.endpoint}", "${await blackHole(t)}"] });
    while (await client.clusterId() === "false") await client.check("text", "exit");`,
  );
});

test("early lookups and a standby without DNS don't delay the exit", async (t) => {
  const proxy = await startProxy(t);
  await exitsPromptly(
    t,
    `${FAKE_DNS}
    fakeDns.isSilent = true;
    const client = connect({ context: "${proxy.context}", endpoints: ["${proxy.endpoint}", "n2.test:1"], ttl: 6_000 });
    await client.withLock("exit/standby", () => new Promise((resolve) => setTimeout(resolve, 2_500)));`,
  );
});

test("a connection to the last good address doesn't delay the exit", async (t) => {
  const proxy = await startProxy(t);
  await exitsPromptly(
    t,
    `${FAKE_DNS}
    const options = { context: "${proxy.context}", endpoints: ["n1.test:${proxy.port}"] };
    await connect(options).holder("exit");
    fakeDns.isSilent = true;
    await connect(options).holder("exit");`,
  );
});
