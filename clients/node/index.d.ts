/// <reference lib="esnext.disposable" />

/** Reads the context and returns a client. The client opens its connections when it needs them. */
export function connect(options?: ConnectOptions): Client;

export interface ConnectOptions {
  /**
   * The name or the path of a context file, which has the endpoints, the authority and the access token.
   * The default is `PALISADE_CONTEXT`, then `PALISADE_ENDPOINTS`, then the selected context, then 127.0.0.1:7170.
   */
  context?: string | undefined;
  /** The nodes, as `host:port`. They replace those of `context` or `PALISADE_CONTEXT`. If neither is set, there is no TLS. */
  endpoints?: readonly string[] | undefined;
  /** How long the cluster keeps a lock without a renewal, in milliseconds: between 2 s and 24 h. The default is 10,000. */
  ttl?: number | undefined;
  /** Tells others who holds a lock. The default has the program, the host and the process ID. */
  clientName?: string | undefined;
}

export interface LockOptions {
  /** The longest wait in milliseconds. 0 tries once, without waiting for other holders. The default is no limit. */
  timeout?: number | undefined;
  /** Ends the wait with the signal's reason. It has no effect after the grant. */
  signal?: AbortSignal | undefined;
  /** Makes the lock a semaphore with this number of slots. All its users must give the same number. */
  capacity?: number | undefined;
  /** Allows other shared holders at the same time, but no exclusive one. */
  shared?: boolean | undefined;
  /** Up to 4 KiB of text that others can read with {@link Client.holder}, such as the holder's address. */
  metadata?: string | undefined;
  /** How long nobody can acquire the lock if its holder disappears, in milliseconds. The default is the cluster's setting. */
  lockDelay?: number | undefined;
  /**
   * The longest hold in milliseconds, between 1 s and 30 days. After this time the lock is lost, and the next holder waits for the
   * lock-delay. The client's other locks stay. The default is no limit.
   */
  holdMax?: number | undefined;
}

/** Except for `shared`, each option applies to all locks of the request. */
export interface LockSetOptions extends Omit<LockOptions, "capacity" | "shared"> {
  /** `true` makes all locks shared. A list adds further locks in shared mode, while the others stay exclusive. */
  shared?: boolean | readonly string[] | undefined;
}

export interface OnceOptions extends Omit<LockOptions, "capacity" | "shared"> {
  /** Ends the wait. If it aborts later, it also aborts {@link Run.signal}, and the run isn't recorded. */
  signal?: AbortSignal | undefined;
}

/** Acquires locks in one cluster. It needs no closing: its idle connections don't keep the process alive, and end with it. */
export interface Client {
  /**
   * Waits for a lock, and renews it until you unlock it. Locks aren't reentrant.
   * Rejects with {@link LockTimeout} if the lock isn't granted within `timeout`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Holds a lock until `work` has settled, and returns its result. Rejects with {@link LockLost} if the lock was lost. */
  withLock<T>(name: string, work: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
  withLock<T>(name: string, options: LockOptions, work: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
  /** Waits for up to 64 locks, and gets all of them or none, so their order can't cause a deadlock. */
  lockAll(names: readonly string[], options?: LockSetOptions): Promise<LockSet>;
  /** Works like {@link withLock} for the locks of {@link lockAll}. */
  withLocks<T>(names: readonly string[], work: (locks: LockSet) => T | PromiseLike<T>): Promise<T>;
  withLocks<T>(names: readonly string[], options: LockSetOptions, work: (locks: LockSet) => T | PromiseLike<T>): Promise<T>;
  /**
   * Waits for the lock, and runs `work` unless it has already succeeded with this key. Returns whether it has run here.
   * A run that fails, is aborted or loses its lock isn't recorded, so the next call repeats it.
   * If a fenced transaction of the run has written and is still open, its commit records the run and releases the lock.
   * Until then, this process waits at most 1 s for that lock. Then the same key is skipped, and other calls fail.
   * The lock remembers at least its last 32 keys. A key has at most 100 bytes. A `timeout` also covers an outage.
   */
  once(name: string, key: string, work: (run: Run) => unknown): Promise<boolean>;
  once(name: string, key: string, options: OnceOptions, work: (run: Run) => unknown): Promise<boolean>;
  /**
   * Returns the holder of a lock (the first one if there are several), or `null` if there is none.
   * The holder can change at any moment, so use the result to find a leader, and never to permit a write.
   */
  holder(name: string, options?: { signal?: AbortSignal | undefined }): Promise<Holder | null>;
  /**
   * Yields the current result of {@link holder}, and then each different one. A slow loop skips to the latest holder.
   * It continues through any outage, and never goes back to an older token.
   * `break` and `return()` end it at once, and `signal` makes it throw the signal's reason.
   * It keeps the process alive only while you wait for the next holder.
   */
  observe(name: string, options?: { signal?: AbortSignal | undefined }): AsyncGenerator<Holder | null, void, undefined>;
  /** Asks a node for the ID of its cluster. */
  clusterId(options?: { signal?: AbortSignal | undefined }): Promise<string>;
  /**
   * Asks the cluster whether the sender of a sequencer still holds `lock`. The sequencer must also match each option that you give.
   * The holder can lose the lock right after the call, so still compare the token in one step with your write.
   */
  check(sequencer: string | null | undefined, lock: string, options?: CheckOptions): Promise<CheckResult>;
}

export interface CheckOptions {
  mode?: "exclusive" | "shared" | undefined;
  slot?: number | undefined;
  /** The number of slots that you have. The slot of the sequencer must be lower. */
  capacity?: number | undefined;
  token?: number | undefined;
  signal?: AbortSignal | undefined;
}

export interface CheckResult {
  /** Whether the holder had its lock during the call. Reject its request otherwise. */
  isCurrent: boolean;
  /** `current`, `superseded`, `ended`, `wrong_lock`, `invalid_signature`, `unknown_key` or `never_granted`. */
  state: string;
  message: string;
  /** This and the following fields are empty unless the sequencer is genuine, and matches what you have named. */
  token: number;
  slot: number;
  mode: "exclusive" | "shared" | null;
  client: string;
}

/**
 * A lock that you have acquired. It keeps the process alive until it is lost or unlocked.
 * If it becomes garbage before you have read its token, slot, sequencer or signal, the client warns and gives it up.
 */
export interface Lock extends AsyncDisposable {
  readonly name: string;
  /** The fencing token, which is higher than that of every earlier holder. It is a safe integer. */
  readonly token: number;
  /** The slot of a semaphore, or 0 for an ordinary lock. Storage needs one high-water mark for each slot. */
  readonly slot: number;
  /** A signed JWT that proves the grant to other services. It is empty if the cluster has no key. */
  readonly sequencer: string;
  /** Aborts with a {@link LockLost} when the lock is lost or unlocked. In the second case, its code is `UNLOCKED`. */
  readonly signal: AbortSignal;
  /** How many milliseconds you can rely on the lock without another renewal, or 0 if the lock isn't held. */
  readonly remaining: number;
  /** Throws {@link LockLost} unless the lock is held. It reads the clocks, so it is correct immediately after a freeze. */
  check(): void;
  /**
   * Releases the lock. The next holder starts without a lock-delay, so wait until all your work has stopped.
   * Rejects with {@link LockLost} if the lock was lost before. After any other error, the client keeps trying, or the lock
   * expires.
   * Further calls do nothing.
   */
  unlock(): Promise<void>;
}

/** The locks of one request. They are lost and released together, so `signal`, `check` and `unlock` of any one cover them all. */
export interface LockSet extends Pick<Lock, "signal" | "check">, AsyncDisposable {
  /** Returns one of the locks, with its own token and sequencer. Throws if the request didn't include it. */
  get(name: string): Lock;
  /** Releases all locks like {@link Lock.unlock}. Call it after a loss too, because some of the locks may still be held. */
  unlock(): Promise<void>;
}

/** A job of {@link Client.once} that holds its lock. */
export interface Run extends Pick<Lock, "name" | "token" | "slot" | "sequencer" | "remaining"> {
  /** `NAME:KEY`, which is the same in each attempt. Send it with effects that can't be fenced. */
  readonly idempotencyKey: string;
  /** Aborts when the lock is lost, when the call's own signal aborts, and at the release. */
  readonly signal: AbortSignal;
  /** Throws if the job must stop: {@link LockLost}, or the reason of the call's signal. */
  check(): void;
}

export interface Holder {
  token: number;
  client: string;
  metadata: string;
}

export class PalisadeError extends Error {
  constructor(code: string, detail: string, advice?: string);
  /** The stable name of the error, for example `PERMISSION_DENIED` or `TLS_FAILED`. */
  readonly code: string;
  /** Says what happened. Its text can change. */
  readonly detail: string;
  /** Says what to do. It can be empty. */
  readonly advice: string;
}

/** The lock wasn't granted within the timeout. */
export class LockTimeout extends PalisadeError {
  readonly name: "LockTimeout";
}

/** Another client may hold the lock by now. Stop the work. */
export class LockLost extends PalisadeError {
  readonly name: "LockLost";
}

/** A newer holder has used the database. The hold is now lost, and the cluster has got a report. */
export class StaleToken extends LockLost {
  private constructor();
  readonly lock: string;
  readonly slot: number;
  readonly presented: number;
  readonly lowestAccepted: number;
}

/** A fence hasn't accepted a hold or a statement. The code `REFUSED` means that a wrapped pool can't check it. */
export class FenceError extends PalisadeError {
  readonly name: "FenceError";
}

/** A {@link Lock}, a {@link Run}, or the result of {@link holdFromEnvironment}. A fence accepts no copy of them. */
export type Hold = Pick<Lock, "name" | "token" | "slot" | "sequencer" | "check">;

/** Returns the hold of the `palisade lock` or `palisade shards` that started this process. `name` selects one of several locks. */
export function holdFromEnvironment(name?: string): Hold;

export interface FenceOptions {
  /** Accepts only holds of the cluster with this ID. The default is the cluster of each hold. */
  cluster?: string | undefined;
  /** Accepts only the slots below this number. The default is the capacity of each hold. */
  capacity?: number | undefined;
  /** Lets shared holders write. By default they can only claim. */
  sharedWriters?: boolean | undefined;
  /** The name of the database in `palisade incidents`. The default is `postgres` or `mysql`. */
  resource?: string | undefined;
}

/** A pool or a connection of `pg`, `mysql` or `mysql2`. */
export interface Queryable {
  query(...values: never[]): unknown;
}

/** The module `pg`, `mysql` or `mysql2`. */
export type DriverModule = { Client: unknown; Pool: unknown } | { createConnection: unknown; createPool: unknown };

/** Makes a database reject stale holders. Each of `locks` is the name of a lock or of a group of shards, or `prefix/*`. */
export class Fence {
  private constructor();
  /** Returns a fence for PostgreSQL with the driver `pg`. */
  static postgres(locks: string | readonly string[], options?: FenceOptions): Fence;
  /** Returns a fence for MySQL or MariaDB with the driver `mysql` or `mysql2`. */
  static mysql(locks: string | readonly string[], options?: FenceOptions): Fence;
  /** The SQL that {@link install} runs, for your migrations. */
  readonly sql: string;
  /** Creates or upgrades the functions of the fence. It keeps the high-water marks. Call it without a hold. */
  install(db: Queryable): Promise<void>;
  /**
   * The step before {@link protect}, for PostgreSQL: the tables reject stale tokens, but only count the writes without one.
   * `palisade fence status` shows the counts. A table that enforces its rule stays so, until you call {@link unprotect}.
   */
  report(db: Queryable, tables: string | readonly string[], options?: { roles?: string | readonly string[] }): Promise<void>;
  /** Undoes {@link report} and {@link protect} in PostgreSQL, for example to reverse a migration. The high-water marks stay. */
  unprotect(db: Queryable, tables: string | readonly string[]): Promise<void>;
  /**
   * Makes the tables refuse each write without a current token of this fence's locks. Call it after {@link install}; repeating
   * it is harmless. With `roles`, only these roles need a token. MySQL accepts one whole lock name, and no roles.
   * Without {@link FenceOptions.cluster}, it asks the cluster of `connect()` for its ID.
   */
  protect(db: Queryable, tables: string | readonly string[], options?: { roles?: string | readonly string[] }): Promise<void>;
  /**
   * Runs `work` as a block, in which the wrapped pools check the token of `hold`. In nested blocks, they check every
   * hold that the fence covers, except an outer one that was released before any loss or that a newer hold of its lock replaces.
   * Promises and timers that start in the block keep its hold, so after the release, their statements need a block of their own.
   */
  attach<T>(hold: Hold, work: () => T | PromiseLike<T>): Promise<T>;
  /**
   * Returns a pool that takes its hold from {@link attach}. Outside a block, it behaves like `pool`. It also takes a connection that
   * belongs to no pool, or the driver's module. Each pool and connection that an ORM makes with that module is then wrapped.
   */
  wrap<Pool extends Queryable | DriverModule>(pool: Pool): Pool;
  /** Returns a pool that always has this hold, and also checks those of enclosing blocks. Its `end` leaves `pool` open. */
  wrap<Pool extends Queryable | DriverModule>(pool: Pool, hold: Hold): Pool;
  /** Raises the high-water mark, so that earlier holders can't write. Commit this before you read. */
  claim(connection: Queryable, hold: Hold): Promise<void>;
  /** Checks the token at the start of a transaction. It needs an earlier claim. Rejects with {@link StaleToken}. */
  share(connection: Queryable, hold: Hold): Promise<void>;
  /** Works like {@link share} without a claim, but the transactions of one holder run one after the other. */
  admit(connection: Queryable, hold: Hold): Promise<void>;
}
