// Declares the parts of pg, mysql and mysql2 that the fence uses. The client doesn't depend on the drivers or on their types.

import type { EventEmitter } from "node:events";

export type Callback = (error: Error | null, ...results: unknown[]) => void;

export interface PgPool {
  totalCount: number;
  connect(): Promise<PgClient>;
}

export interface PgClient extends EventEmitter {
  connection: unknown;
  query(config: string | PgConfig, values?: unknown[]): Promise<{ rows: unknown[] }>;
  release(shouldDestroy: boolean): void;
}

export interface PgConfig {
  text?: string;
  name?: string;
  values?: unknown;
  callback?: Callback;
}

export interface PgCursor {
  text?: string;
  close?(...values: unknown[]): unknown;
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

/** Only mysql2 has `execute` and `promise`. */
export interface MysqlPool {
  getConnection(callback: Callback): void;
  execute(options: MysqlOptions, callback?: Callback): unknown;
  promise(Promises?: PromiseConstructor): object;
}

/** Only mysql2 has `execute`, `prepare`, `unprepare` and `promise`. */
export interface MysqlConnection extends EventEmitter {
  query(options: MysqlOptions, callback?: Callback): EventEmitter;
  format(sql: string, values?: unknown, namedPlaceholders?: boolean): string;
  pause(): void;
  resume(): void;
  release(): void;
  destroy(): void;
  execute(options: MysqlOptions, callback?: Callback): EventEmitter;
  prepare(options: string | MysqlOptions, callback: Callback): void;
  unprepare(options: string | MysqlOptions): unknown;
  promise(Promises?: PromiseConstructor): object;
}
