// Lets the conformance suite control the Node.js client. It reads one JSON command per line from stdin, and prints each answer
// as a line of JSON. clients/conformance/README.md describes the commands.

import process from "node:process";
import { createInterface } from "node:readline";
import { connect, LockLost, LockTimeout } from "palisade-locks";

const locks = new Map();
const waits = new Map();
let client;

const commands = {
  connect({ context, ttl_ms }) {
    client = connect({ context, ttl: ttl_ms });
  },
  async lock({ id, name, timeout_ms, capacity, shared, metadata, lock_delay_ms }) {
    waits.set(id, new AbortController());
    const { signal } = waits.get(id);
    const lock = await client.lock(name, {
      timeout: timeout_ms,
      signal,
      capacity,
      shared,
      metadata,
      lockDelay: lock_delay_ms,
    });
    locks.set(id, lock);
    lock.signal.addEventListener("abort", () => {
      if (lock.signal.reason.code !== "UNLOCKED") printJSON({ event: "lost", lock: id });
    });
    return { token: lock.token, slot: lock.slot, sequencer: lock.sequencer };
  },
  cancel: ({ of }) => waits.get(of).abort(),
  check: ({ lock }) => locks.get(lock).check(),
  unlock: ({ lock }) => locks.get(lock).unlock(),
  holder: async ({ name }) => ({ holder: await client.holder(name) }),
};

function printJSON(message) {
  console.log(JSON.stringify(message));
}

function classify(error) {
  if (error instanceof LockTimeout) return "timeout";
  if (error instanceof LockLost) return "lost";
  return error.name === "AbortError" ? "canceled" : error.code ?? error.name;
}

async function perform(line) {
  const command = JSON.parse(line, (_, value) => value ?? undefined);
  try {
    printJSON({ id: command.id, ok: true, ...(await commands[command.do](command)) });
  } catch (error) {
    printJSON({ id: command.id, error: classify(error), message: error.message });
  }
}

createInterface({ input: process.stdin }).on("line", perform).on("close", () => process.exit());
