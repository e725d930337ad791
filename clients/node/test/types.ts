// Uses the declarations in index.d.ts. This file is only type-checked.

import { connect, Fence, type Holder, holdFromEnvironment, LockLost, LockTimeout, PalisadeError, StaleToken } from "../index.js";

declare function save(options: { token: number; signal: AbortSignal }): Promise<void>;

const client = connect({ context: "production", endpoints: ["a:1"], ttl: 10_000, clientName: "worker" });

await using lock = await client.lock("orders/shard-7");
await save({ token: lock.token, signal: lock.signal });

const options = { timeout: 0, signal: lock.signal, capacity: 3, shared: false, metadata: "", lockDelay: 0, holdMax: 1_000 };
client.withLock("a", options, (held) => held.slot + held.remaining) satisfies Promise<number>;
client.withLock("a", (held) => Promise.resolve(held.sequencer)) satisfies Promise<string>;

await using locks = await client.lockAll(["a", "b"], { shared: ["c"], timeout: 0 });
await save(locks.get("a"));
client.withLocks(["a", "b"], { shared: true }, (held) => held.get("b").token) satisfies Promise<number>;
for await (const holder of client.observe("a", { signal: locks.signal })) holder satisfies Holder | null;
await client.observe("a").return();

client.once("a", "2026-12", (run) => save(run)) satisfies Promise<boolean>;
client.once("a", "2026-12", { holdMax: 60_000, timeout: 0 }, (run) => run.idempotencyKey.length) satisfies Promise<boolean>;

declare const pool: { query(text: string): Promise<number>; totalCount: number };
const fence = Fence.postgres(["a", "b/*"], { cluster: await client.clusterId(), resource: "shop" });
fence.wrap(pool, lock).query("SELECT 1") satisfies Promise<number>;
fence.attach(lock, () => fence.wrap(pool).query("SELECT 1")) satisfies Promise<number>;
await fence.protect(pool, ["orders"], { roles: "billing" });
client.once("a", "2026-12", (run) => fence.share(pool, run));
Fence.mysql("a").wrap(pool, holdFromEnvironment()).totalCount satisfies number;

// @ts-expect-error A token alone is no hold.
fence.wrap(pool, lock.token);
// @ts-expect-error A job has one exclusive lock.
client.once("a", "2026-12", { capacity: 2 }, () => {});
// @ts-expect-error The client releases the lock of a job, after it has recorded the key.
client.once("a", "2026-12", (run) => run.unlock());
// @ts-expect-error The result is null if the lock has no holder.
client.holder("a") satisfies Promise<Holder>;
// @ts-expect-error A set needs a list of names.
client.lockAll("a");
// @ts-expect-error A set has no semaphores.
client.lockAll(["a"], { capacity: 2 });
// @ts-expect-error Times are numbers.
await client.lock("a", { timeout: "30s" });

export function describe(error: PalisadeError): string {
  if (error instanceof StaleToken) return `${error.lowestAccepted}`;
  if (error instanceof LockTimeout) return error.detail;
  return error instanceof LockLost ? error.advice : error.code;
}
