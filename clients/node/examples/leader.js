// This program takes part in an election. Start it in several terminals, and stop the leader with Ctrl-C.
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, LockLost } from "palisade-locks";

const address = process.argv[2] ?? "10.0.0.5:8080";
const stopping = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stopping.abort());

// This stands for the work of the leader. It must return only after all that work has stopped.
async function lead(lock) {
  console.log(`leading with token ${lock.token}`);
  while (!stopping.signal.aborted) await sleep(200, undefined, { signal: lock.signal });
}

const client = connect();
while (!stopping.signal.aborted) {
  try {
    await client.withLock("scheduler/leader", { metadata: address, signal: stopping.signal }, lead);
  } catch (error) {
    if (error instanceof LockLost) console.log(`no longer leading: ${error.message}`);
    else if (error !== stopping.signal.reason) throw error;
  }
}
