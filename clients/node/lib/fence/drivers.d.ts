// Declares the parts of pg, mysql and mysql2 that the fence uses. The client doesn't depend on the drivers or on their types.

import type { EventEmitter } from "node:events";
import type { Socket } from "node:net";
import type { Guard } from "./guard.js";
import type { Key, Notes } from "./holder.js";

export type Callback = (error: Error | null, ...results: unknown[]) => void;

export type Turns = Pick<Guard, "stepAside" | "run" | "markBroken">;
type Step<Result = unknown> = (key: Key, notes: Notes) => Promise<Result>;

/** Where connections come from: a pool, or the driver itself. */
export interface Lender<Connection> {
  hasOnlyOne: boolean;
  /** Returns whether `lend` would have to wait. */
  isFull(): boolean;
  lend(): Promise<Connection>;
  /** With an error, this closes the connection. */
  takeBack(connection: Connection, breakage?: unknown): void;
}

/** How the fence talks to one borrowed connection. */
export interface Link {
  /** True if BEGIN and maintenance commit an open transaction. */
  commitsImplicitly: boolean;
  lender: Lender<unknown>;
  /** True if the connection may have come from the pool with an open transaction. */
  mayBeInTransaction: boolean;
  onError?: (error: Error) => void;
  send(sql: string): Promise<unknown>;
  readState(): Promise<{ isInTransaction: boolean; hasAutocommit: boolean }>;
  /** Exists if the database can tell the writes of the program from those of a check. */
  hasWritten?: () => Promise<boolean>;
  /** These two claim in a transaction of their own. On a standby, the first one begins nothing and returns false. */
  beginClaim(notes: Notes): Promise<boolean>;
  finishClaim: Step;
  /** Returns false if the open transaction is on a standby, where the claim stays due. */
  claimInside: Step<boolean>;
  /** Returns whether the open transaction is on a standby and can't write. */
  readsOnStandby(): Promise<boolean>;
  /** Returns false if it is better to wait for another connection. */
  claimsWellInside(notes: Notes): Promise<boolean>;
  /** Tells the database that the holds of the open transaction are released, so that a test run can name its later writes. */
  noteRelease?: () => Promise<unknown>;
  /** Fails if the open transaction can't see the claim. */
  checkSnapshot?: (notes: Notes) => Promise<void>;
  /** Returns false if the next statement needs another check. */
  share: Step<boolean>;
  beginAndShare: Step<boolean>;
  /** Returns the result of this BEGIN if `beginAndShare` can replace it. */
  deferBegin?: (text: string) => object | undefined;
  /** Exists if `share` can return false. */
  shareIfWritten?: Step;
  /** True if a claim or a check may have changed the settings of the session. */
  mustRestore?: boolean;
  /** Undoes those changes before the next statement. Never call it in a fenced transaction, which needs them. */
  restore?: () => void;
  /** Restores the settings. With an error, or if that fails, this closes the connection instead. */
  release(breakage?: unknown): void | Promise<void>;
  borrowAnother(): Promise<Link>;
}

export interface PgPool extends EventEmitter {
  options?: { max: number };
  totalCount: number;
  idleCount: number;
  waitingCount: number;
  connect(): Promise<PgClient>;
  query(...values: unknown[]): unknown;
  end(callback?: Callback): unknown;
}

export interface PgClient extends EventEmitter {
  connection?: EventEmitter & { parsedStatements: Record<string, string> };
  readyForQuery?: boolean;
  processID?: number;
  _ending?: boolean;
  connect(callback?: Callback): Promise<unknown> | undefined;
  getTransactionStatus?(): string;
  query(config: string | PgConfig, values?: unknown[], callback?: Callback): Promise<{ rows: Record<string, string>[] }>;
  release(reason: unknown): void;
  end(callback?: Callback): unknown;
}

export interface PgConfig {
  text?: string;
  name?: string;
  values?: unknown;
  callback?: Callback;
}

export interface PgCursor {
  text?: string;
  close?(callback?: Callback): unknown;
}

export interface PgSubmittable extends PgConfig, PgCursor {
  cursor?: PgCursor;
  handleError(error: Error, connection: unknown): void;
  handleReadyForQuery(connection: unknown): void;
}

export interface MysqlOptions {
  sql: string;
  values?: unknown;
  namedPlaceholders?: boolean;
}

/** Only mysql2 has `promise`. */
export interface MysqlPool extends EventEmitter {
  config?: { connectionLimit: number };
  _allConnections?: { length: number };
  _freeConnections?: { length: number };
  getConnection(callback: (error: Error | null, connection: MysqlConnection) => void): void;
  end(callback?: Callback): void;
  promise(Promises?: PromiseConstructor): object;
}

/** Only mysql2 has `execute`, `prepare` and `unprepare`. */
export interface MysqlConnection extends EventEmitter {
  /** The socket of mysql, and that of mysql2. */
  _socket?: Socket;
  stream?: Socket;
  query(options: MysqlOptions, callback?: Callback): EventEmitter;
  format(sql: string, values?: unknown, namedPlaceholders?: boolean): string;
  connect(callback?: Callback): void;
  end(...values: unknown[]): unknown;
  promise(Promises?: PromiseConstructor): object;
  pause(): void;
  resume(): void;
  release(): void;
  destroy(): void;
  execute(options: string | MysqlOptions, ...values: unknown[]): EventEmitter;
  prepare(options: string | MysqlOptions, callback: Callback): void;
  unprepare(options: string | MysqlOptions): unknown;
}
