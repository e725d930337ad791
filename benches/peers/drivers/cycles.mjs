// Runs the workload W1 with Palisade's Node.js client, or with node-redis. ../src/work/driver.rs describes the protocol.
//
//   node cycles.mjs CLIENT palisade|redis ENDPOINTS TASKS

import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const RELEASE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])";
const [library, service, endpoints, tasks] = process.argv.slice(2);

/** Returns a function that acquires and releases a lock. */
async function connectToPalisade() {
  const client = (await import(library)).connect({ endpoints: endpoints.split(",") });
  return async (name) => await (await client.lock(name)).unlock();
}

async function connectToRedis() {
  // Only `require` searches NODE_PATH, which has Debian's packages.
  const client = createRequire(import.meta.url)("redis").createClient({ url: `redis://${endpoints}` });
  await client.connect();
  const release = await client.scriptLoad(RELEASE);
  return async (name) => {
    const owner = randomUUID();
    if (!(await client.set(name, owner, { NX: true, PX: 10_000 }))) throw new Error(`${name} is held`);
    await client.evalSha(release, { keys: [name], arguments: [owner] });
  };
}

const cycle = await (service === "redis" ? connectToRedis() : connectToPalisade());
let cycles = 0;

async function run(name) {
  for (;; cycles++) await cycle(name);
}

for (let task = 0; task < Number(tasks); task++) run(`w1/${process.pid}/${task}`);
// The compiler needs this time.
await sleep(2_000);
createInterface({ input: process.stdin }).on("line", () => console.log(String(cycles))).on("close", () => process.exit());
