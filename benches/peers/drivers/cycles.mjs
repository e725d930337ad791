// Runs the workload W1 with the Node.js client. ../src/work/driver.rs describes the protocol.
//
//   node cycles.mjs CLIENT ENDPOINTS TASKS

import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const [library, endpoints, tasks] = process.argv.slice(2);
const client = (await import(library)).connect({ endpoints: endpoints.split(",") });
let cycles = 0;

async function run(name) {
  for (;; cycles++) await (await client.lock(name)).unlock();
}

for (let task = 0; task < Number(tasks); task++) run(`w1/${process.pid}/${task}`);
// The compiler needs this time.
await sleep(2_000);
createInterface({ input: process.stdin }).on("line", () => console.log(String(cycles))).on("close", () => process.exit());
