// Uses the declarations in index.d.ts. This file is only type-checked.

import { connect, type Holder, LockLost, LockTimeout, PalisadeError } from "../index.js";

declare function save(options: { token: number; signal: AbortSignal }): Promise<void>;

const client = connect({ context: "production", endpoints: ["a:1"], ttl: 10_000, clientName: "worker" });

await using lock = await client.lock("orders/shard-7");
await save({ token: lock.token, signal: lock.signal });

const options = { timeout: 0, signal: lock.signal, capacity: 3, shared: false, metadata: "", lockDelay: 0 };
client.withLock("a", options, (held) => held.slot + held.remaining) satisfies Promise<number>;
client.withLock("a", (held) => Promise.resolve(held.sequencer)) satisfies Promise<string>;

// @ts-expect-error The result is null if the lock has no holder.
client.holder("a") satisfies Promise<Holder>;
// @ts-expect-error Times are numbers.
await client.lock("a", { timeout: "30s" });

export function describe(error: PalisadeError): string {
  if (error instanceof LockTimeout) return error.detail;
  return error instanceof LockLost ? error.advice : error.code;
}
