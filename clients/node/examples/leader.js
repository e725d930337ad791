// This program takes part in an election. Start it in several terminals, and stop the leader with Ctrl-C.
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, LockLost } from "palisade-locks";

const ELECTION = "scheduler/leader";
const address = process.argv[2] ?? `process ${process.pid}`;
const stopping = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stopping.abort());

// This stands for the work of the leader. It must return only after all that work has stopped.
async function lead(lock) {
  console.log(`leading with token ${lock.token}`);
  while (!stopping.signal.aborted) await sleep(200, undefined, { signal: lock.signal });
}

async function campaign(client) {
  while (!stopping.signal.aborted) {
    try {
      await client.withLock(ELECTION, { metadata: address, signal: stopping.signal }, lead);
    } catch (error) {
      if (error instanceof LockLost) console.log(`no longer leading: ${error.message}`);
      // The call has already waited a few seconds for the cluster, so this loop needs no pause.
      else if (error.code === "UNAVAILABLE") console.error(`trying again: ${error.detail}`);
      else throw error;
    }
  }
}

async function follow(client) {
  for await (const leader of client.observe(ELECTION, { signal: stopping.signal })) {
    if (leader && leader.metadata !== address) console.log(`following ${leader.metadata}`);
  }
}

function ignoreStop(error) {
  if (error !== stopping.signal.reason) throw error;
}

const client = connect();
await Promise.all([campaign(client), follow(client)].map((task) => task.catch(ignoreStop)));
