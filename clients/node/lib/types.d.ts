// Declares the internal types that several modules share. index.d.ts has the public ones.
//
// The modules in .ci/unlinted have no annotations. So this file also declares what the compiler cannot infer from their code.

import type { Added } from "./acquisition.js";
import type { PalisadeError } from "./errors.js";
import type { Session as InferredSession } from "./session.js";

declare module "./errors.js" {
  interface PalisadeError {
    readonly detail: string;
    readonly advice: string;
  }
}

declare module "./lock.js" {
  interface Lock {
    readonly token: number;
    readonly slot: number;
  }
}

export interface Session extends InferredSession {
  cluster: Cluster;
  ttl: number;
  clientName: string | null;
  acquisitions: Map<number, Added>;
  waiters: Set<Added>;
  limited: Set<Added>;
  failure: PalisadeError | undefined;
}

export interface Cluster {
  call<Operation extends keyof Bodies>(
    operation: Operation,
    content: string,
    limits: Limits,
  ): Promise<Success<Operation> | Failure>;
  slowNode: import("./slow-node.js").SlowNodeDetector;
  outage: import("./outage.js").OutageWarning;
  isSameAs(other: Cluster): boolean;
  keepStandby(signal: AbortSignal): Promise<void>;
}

/** `Cluster.call` in cluster.js explains these. */
export interface Limits {
  hedgeDelay: number;
  timeout?: number;
  signal?: AbortSignal;
  outlastsOutages?: boolean;
  onFailure?: (error: PalisadeError) => void;
  isPoll?: boolean;
  grace?: number;
  isWanted?: () => boolean;
  waiter?: () => string | undefined;
  wait?: number;
}

/** An acquire request of a batch, without its number. It has either `lock` or `locks`. */
export interface AcquireRequest {
  lock?: string;
  mode?: string;
  locks?: { lock: string; mode: string }[];
  wait: boolean;
  capacity?: number;
  metadata?: string;
  lock_delay_ms?: number;
  hold_max_ms?: number;
}

/** A reading of both clocks of lease.js. */
export type Moment = { steady: number; overall: number };

export type Success<Operation extends keyof Bodies> = { body: Bodies[Operation]; sent: Moment; error?: undefined };
/** If the signal of the call has aborted, `error` is its reason instead. */
export type Failure = { error: PalisadeError; status?: number; hasTimedOut?: boolean; body?: undefined };

type Queued = { number: number; index: number };
export type Granted = Queued & { token: number; slot: number; sequencer: string };
type Failed = { number: number; status: number; title: string; detail: string; advice: string };

/** The fields that the checked modules read in the response to each operation. */
export interface Bodies {
  batch: { granted: Granted[]; queued?: Queued[]; failed?: Failed[]; after_release?: number[]; safe_ms?: number };
  poll: {
    index?: number;
    active?: { numbers: number[] };
    granted?: Granted[];
    also_granted?: number[];
    after_release?: number[];
    safe_ms?: number;
  };
  observe_holders: {
    index: number;
    changed: { lock: string; version: string; holder: import("../index.d.ts").Holder | null }[];
    failed?: (Omit<Failed, "number"> & { lock: string })[];
  };
  get_lock: { lock: { token: number; slots: { slot: number; checkpoint?: string }[] } };
  get_status: { cluster_id: string };
  check_sequencer: { result: Omit<import("../index.d.ts").CheckResult, "isCurrent"> };
  check: { results: Bodies["check_sequencer"]["result"][] };
  set_checkpoint: object;
  report_rejections: object;
}
