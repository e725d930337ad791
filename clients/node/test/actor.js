// Lets the conformance suite control the Node.js client. It reads one JSON command per line from stdin, and prints each answer
// as a line of JSON. docs/internals/conformance.md describes the commands.

import { readFileSync } from "node:fs";
import process from "node:process";
import { createInterface } from "node:readline";
import { connect, LockLost, LockTimeout } from "palisade-locks";

const locks = new Map();
const waits = new Map();
const jobs = new Map();
let client;

const commands = {
  connect({ context, ttl_ms }) {
    client = connect({ context, ttl: ttl_ms });
  },
  async lock(command) {
    const lock = await client.lock(command.name, { ...optionsOf(command), capacity: command.capacity, shared: command.shared });
    watch(command.id, lock);
    return { token: lock.token, slot: lock.slot, sequencer: lock.sequencer };
  },
  async lock_all(command) {
    const namesOf = (locks) => locks.map(({ name }) => name);
    const exclusive = namesOf(command.locks.filter(({ shared }) => !shared));
    const shared = namesOf(command.locks.filter(({ shared }) => shared));
    const set = await client.lockAll(exclusive, { ...optionsOf(command), shared });
    watch(command.id, set);
    return {
      locks: namesOf(command.locks).map((name) => ({ name, token: set.get(name).token, sequencer: set.get(name).sequencer })),
    };
  },
  async observe({ id, name }) {
    const { signal } = optionsOf({ id });
    for await (const holder of client.observe(name, { signal })) printJSON({ event: "holder", observer: id, holder });
  },
  once(command) {
    return new Promise((answer, fail) => {
      const job = {};
      const work = (run) => {
        watch(command.id, run);
        jobs.set(command.id, job);
        answer({ ran: true, token: run.token, idempotency_key: run.idempotencyKey });
        return new Promise((resolve, reject) => Object.assign(job, { resolve, reject }));
      };
      job.result = client.once(command.name, command.key, optionsOf(command), work);
      job.result.then((ran) => answer({ ran }), fail);
    });
  },
  async finish({ lock, fail }) {
    const job = jobs.get(lock);
    if (fail) job.reject(Object.assign(new Error("the job has failed"), { code: "failed" }));
    else job.resolve();
    await job.result;
  },
  cancel: ({ of }) => waits.get(of)?.abort(),
  check: (command) => lockOf(command).check(),
  unlock: ({ lock }) => locks.get(lock).unlock(),
  holder: async ({ name }) => ({ holder: await client.holder(name) }),
  check_sequencer: async ({ id, timeout_ms, request: { sequencer, lock, ...options } }) => {
    options.signal = timeout_ms ? AbortSignal.timeout(timeout_ms) : optionsOf({ id }).signal;
    const { isCurrent, state, token, slot } = await client.check(sequencer, lock, options);
    return { current: isCurrent, state, token, slot };
  },
  async flood({ file, workers, duration_ms }) {
    const holds = readFileSync(file, "utf8").trim().split("\n").map((line) => line.split(" "));
    const began = Date.now();
    let checks = 0;
    const work = async () => {
      while (Date.now() - began < duration_ms) {
        const [lock, sequencer] = holds[checks++ % holds.length];
        const result = await client.check(sequencer, lock);
        if (!result.isCurrent) throw Object.assign(new Error(result.message), { code: "failed" });
      }
    };
    await Promise.all(Array.from({ length: workers }, work));
    return { checks, elapsed_ms: Date.now() - began };
  },
  sequencer: (command) => ({ sequencer: lockOf(command).sequencer }),
};

function lockOf({ lock, name }) {
  return name === undefined ? locks.get(lock) : locks.get(lock).get(name);
}

function optionsOf({ id, timeout_ms, metadata, lock_delay_ms, hold_max_ms }) {
  waits.set(id, new AbortController());
  return { signal: waits.get(id).signal, timeout: timeout_ms, metadata, lockDelay: lock_delay_ms, holdMax: hold_max_ms };
}

/** Keeps a lock or a run for later commands, and reports its loss. */
function watch(id, lock) {
  waits.delete(id);
  locks.set(id, lock);
  lock.signal.addEventListener("abort", () => {
    if (lock.signal.reason.code !== "UNLOCKED") printJSON({ event: "lost", lock: id });
  });
}

function printJSON(message) {
  console.log(JSON.stringify(message));
}

function classify(error) {
  if (error instanceof LockTimeout || error.name === "TimeoutError") return "timeout";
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
