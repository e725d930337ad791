// @ts-check
// Runs a job unless it has already succeeded with its key. index.d.ts describes `once` and `Run`.
//
// The checkpoint of the lock is a JSON list of the keys that have succeeded, the oldest first. `palisade lock --once` and the other
// clients keep the same record.

import { Buffer } from "node:buffer";
import { waitUntil } from "./calls.js";
import { badArgument, lostLock, PalisadeError, unwrapLoss } from "./errors.js";
import { GRANT } from "./hold.js";
import { Lock } from "./lock.js";
import { OpenWork } from "./open-work.js";
import { runHolding } from "./self-wait.js";
import { onAbort } from "./signals.js";
import { tellSkip } from "./test-run.js";

/** @import { WithGrant } from "./acquisition.js" */
/** @import { CallLimits, Calls } from "./calls.js" */
/** @import { PendingRuns } from "./pending-runs.js" */

export const KEY_BYTES_MAX = 100;
export const KEYS_MAX = 32;
export const RECORD_BYTES_MAX = 4_096;
const METADATA_BYTES_MAX = 4_096;
/** The revisions of the checkpoint within one hold. A delayed copy of the first write can't overwrite the second. */
const RESERVED = 1;
const RECORDED = 2;
/** The time for which a finished job tries to save its record. It is the same in all clients. */
export const RECORDING_MS_MAX = 300_000;

/** @param {unknown} key */
export function checkKey(key) {
  if (typeof key !== "string") throw badArgument(`the key must be a string, but has the type ${typeof key}`);
  // An unset variable would otherwise make the job run once and never again.
  if (/^\p{White_Space}*$/u.test(key)) throw badArgument("the key is empty");
  const bytes = Buffer.byteLength(key);
  if (bytes > KEY_BYTES_MAX) throw badArgument(`the key must have at most ${KEY_BYTES_MAX} bytes, but has ${bytes}`);
  if (/\p{Cc}/u.test(key)) throw badArgument("the key has a line break or another control character");
  if (/\p{Cs}/u.test(key)) throw badArgument("the key has half of a surrogate pair");
}

/**
 * Adds the line to the metadata from which the cluster learns the key of a run, if it fits.
 * @param {string | undefined} metadata @param {string} key
 */
export function labeled(metadata, key) {
  if (typeof (metadata ?? "") !== "string") return metadata;
  const text = `${metadata ?? ""}\npalisade-once: ${key}`;
  return Buffer.byteLength(text) <= METADATA_BYTES_MAX ? text : metadata;
}

/** Returns the keys in the checkpoint of the lock with this name. @param {string} name @param {string | undefined} checkpoint */
export function parseKeys(name, checkpoint) {
  try {
    const keys = JSON.parse(checkpoint || "[]");
    if (Array.isArray(keys) && keys.every((key) => typeof key === "string")) return keys;
  } catch {
    // The error below says more than that of the parser.
  }
  throw badArgument(`the checkpoint of ${name} doesn't come from once; use another lock`);
}

/**
 * Returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept.
 * @param {string[]} keys @param {string} key
 */
export function withKey(keys, key) {
  const kept = [...keys, key].slice(-KEYS_MAX);
  while (Buffer.byteLength(JSON.stringify(kept)) > RECORD_BYTES_MAX) kept.shift();
  return JSON.stringify(kept);
}

/** One attempt at a job, from the grant of its lock until the release. */
export class Attempt {
  #acquisition;
  #calls;
  #key;
  #lock;
  #pendingRuns;
  #openWork = new OpenWork();
  /** Aborts when the lock ends, or when the caller's signal aborts. */
  #stopped = new AbortController();

  /** @param {WithGrant} acquisition @param {Calls} calls @param {string} key @param {PendingRuns} pendingRuns */
  constructor(acquisition, calls, key, pendingRuns) {
    this.#acquisition = acquisition;
    this.#calls = calls;
    this.#key = key;
    this.#lock = new Lock(acquisition);
    this.#lock[GRANT]().openWork = this.#openWork;
    this.#pendingRuns = pendingRuns;
  }

  /**
   * Returns whether the job has run. If the job doesn't start, the attempt ends by `deadline`, a time of the steady clock.
   * @param {(run: Omit<import("../index.d.ts").Run, "sequencer">) => unknown} work
   * @param {{ signal?: AbortSignal, deadline: number }} limits
   */
  async run(work, { signal, deadline }) {
    this.#stopWith(this.#lock.signal);
    const stopListening = this.#stopWith(signal);
    let releaseDeadline = deadline;
    try {
      const keys = await this.#readKeys({ signal: this.#stopped.signal, deadline, outlastsOutages: true });
      if (keys.includes(this.#key)) {
        tellSkip(this.#lock.name, this.#key);
        return false;
      }
      this.#check();
      releaseDeadline = Infinity;
      await runHolding(this.#acquisition, () => work(this.#describeRun()));
      if (!this.#openWork.isEmpty) await this.#openWork.endJob();
      // A job that was told to stop may return early, and without an error.
      this.#check();
      if (this.#openWork.isEmpty) await this.#record(keys);
      else this.#finishAfterCommit(keys);
      return true;
    } catch (error) {
      throw unwrapLoss(error);
    } finally {
      stopListening();
      // The record decides the result, so a failed release doesn't change it.
      if (!this.#openWork.onEmpty) await waitUntil(releaseDeadline, this.#lock.unlock().catch(() => {}));
    }
  }

  /** Returns a function that stops listening. @param {AbortSignal | undefined} signal */
  #stopWith(signal) {
    const stop = () => this.#stopped.abort(signal?.reason);
    if (signal?.aborted) stop();
    return onAbort(signal, stop);
  }

  /** Keeps the lock after the call has returned, because its caller still has to commit. @param {string[]} keys */
  #finishAfterCommit(keys) {
    const remove = this.#pendingRuns.add(this.#lock.name, [...keys, this.#key]);
    this.#lock.signal.addEventListener("abort", remove);
    this.#openWork.onEmpty = async () => {
      this.#openWork.onEmpty = undefined;
      // The commit has succeeded, so it must not throw.
      await this.#record(keys).catch((error) => console.warn(`palisade: ${error.message}`));
      await this.#lock.unlock().catch(() => {});
    };
  }

  #check() {
    this.#lock.check();
    this.#stopped.signal.throwIfAborted();
  }

  /** @param {CallLimits} limits */
  async #readKeys(limits) {
    const { name, token } = this.#lock;
    const { lock } = await this.#calls.call("get_lock", { lock: name }, limits);
    if (lock.token !== token) throw lostLock(`lost ${name} (token ${token}) before the job could start`);
    const checkpoint = lock.slots.find(({ slot }) => slot === 0)?.checkpoint;
    // If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each process would repeat it.
    if (!checkpoint) await this.#save("[]", RESERVED, limits);
    return parseKeys(name, checkpoint);
  }

  /** @param {string[]} keys */
  async #record(keys) {
    if (!this.#openWork.isIntact) return;
    try {
      // This continues after the local lease, because the cluster checks the token, and may have kept the hold.
      await this.#save(withKey(keys, this.#key), RECORDED, { timeoutMax: RECORDING_MS_MAX, outlastsOutages: true });
    } catch (error) {
      if (!(error instanceof PalisadeError)) throw error;
      const what = `could not record that ${this.#lock.name} has run for ${JSON.stringify(this.#key)}`;
      const Kind = /** @type {typeof PalisadeError} */ (error.constructor);
      throw new Kind(error.code, `${what}, so it may run again: ${error.detail}`, error.advice);
    }
  }

  /** @param {string} checkpoint @param {number} revision @param {CallLimits} limits */
  #save(checkpoint, revision, limits) {
    const { session, number, name, grant } = this.#acquisition;
    const fields = { key: session.key, number, token: grant.token, lock: name, slot: 0, checkpoint, revision };
    return this.#calls.call("set_checkpoint", fields, limits);
  }

  /** The job gets no `unlock`, because its key is recorded under the lock. */
  #describeRun() {
    const lock = this.#lock;
    const run = {
      name: lock.name,
      token: lock.token,
      slot: lock.slot,
      idempotencyKey: `${lock.name}:${this.#key}`,
      signal: this.#stopped.signal,
      check: () => this.#check(),
      get remaining() {
        return lock.remaining;
      },
    };
    // It isn't enumerable, so that logging the run doesn't print it.
    return Object.defineProperties(run, { sequencer: { get: () => lock.sequencer }, [GRANT]: { value: () => lock[GRANT]() } });
  }
}
