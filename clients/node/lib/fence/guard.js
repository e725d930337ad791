// @ts-check
// Follows the transactions of one borrowed connection, and adds the claim and the checks to its statements.
//
// Programs can send statements without waiting for earlier ones. So the statements take turns here, and the driver gets each one
// only after its check has succeeded.

import { performance } from "node:perf_hooks";
import { waitUntil } from "../calls.js";
import { LockLost, PalisadeError } from "../errors.js";
import { endsSession, refusal } from "./errors.js";

/** @import { Holder, Key } from "./holder.js" */
/** @import { Classification, Kind } from "./statements.js" */

/** How long a statement whose session has ended waits to learn whether a newer holder was the cause. */
const INQUIRY_MS = 5_000;

/**
 * @typedef {object} Link How the guard talks to its connection.
 * @property {(sql: string) => Promise<unknown>} send
 * @property {(key: Key) => Promise<unknown>} claim Claims in a transaction of its own.
 * @property {(key: Key) => Promise<boolean>} share Returns false if the next statement needs another check.
 * @property {(key: Key) => Promise<unknown>} [shareIfWritten] Exists if `share` can return false.
 * @property {(isBroken: boolean) => void} release
 * @property {() => Promise<Link>} borrowAnother
 */

export class Guard {
  #holder;
  #link;
  #isForOneStatement;
  #turn = Promise.resolve();
  #queued = 0;
  /**
   * If BEGIN fails, so do the statements that were already queued behind it. Otherwise each would commit by itself.
   * @type {{ upTo: number, error: unknown }}
   */
  #failedBegin = { upTo: 0, error: undefined };
  #isInTransaction = false;
  #isChecked = false;
  /** True if the database has skipped a check of this transaction. */
  #wasReadOnly = false;
  /** Why the fence hasn't accepted this transaction. Its commit throws this error. @type {unknown} */
  #failure;
  /** The error after which the state of the connection is unknown. @type {unknown} */
  #breakage;
  /** The first is true once the program has released the connection, and the second once the pool has it. */
  #isReleased = false;
  #isClosed = false;
  /** True if the current statement has sent a commit. If that fails, nobody knows whether it took effect. */
  #hasSentCommit = false;
  /**
   * Fails the claim that runs on this connection. Other connections wait for it, and mysql drops the callbacks of a closed one.
   * @type {((reason: Error) => void) | undefined}
   */
  #abortClaim;

  /** @param {Holder} holder @param {Link} link */
  constructor(holder, link, { isForOneStatement = false } = {}) {
    this.#holder = holder;
    this.#link = link;
    this.#isForOneStatement = isForOneStatement;
  }

  /**
   * Runs a statement of the program in its turn. `describe` returns the result of `classify`, and `perform` sends the statement.
   * @template T @param {() => Classification | Promise<Classification>} describe
   * @param {() => Promise<T>} perform @returns {Promise<T>}
   */
  run(describe, perform) {
    if (this.#isReleased) return Promise.reject(refusal("a statement on a released connection", "Take another connection."));
    const number = ++this.#queued;
    return this.#enqueue(async () => {
      if (number <= this.#failedBegin.upTo) throw this.#failedBegin.error;
      this.#hasSentCommit = false;
      try {
        return await this.#dispatch(await describe(), perform);
      } catch (error) {
        throw await this.#explainBreakage(error);
      }
    });
  }

  /** Gives the connection back after its queued statements, and rolls back an open transaction. */
  release() {
    this.#isReleased = true;
    return this.#enqueue(async () => {
      if (this.#isInTransaction) await this.#rollBack();
      this.#giveBack();
    });
  }

  /** Closes the connection without waiting for its statements. @param {Error} reason */
  destroy(reason = new Error("the connection was closed")) {
    this.#isReleased = true;
    this.markBroken(reason);
    this.#abortClaim?.(reason);
    this.#giveBack();
  }

  /** @param {unknown} reason */
  markBroken(reason) {
    this.#breakage ??= reason;
  }

  #giveBack() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#link.release(Boolean(this.#breakage));
  }

  /** @template T @param {() => Promise<T>} action */
  #enqueue(action) {
    const result = this.#turn.then(action);
    this.#turn = result.then(() => {}, () => {});
    return result;
  }

  /**
   * A newer holder ends the sessions that block it. So a check on another connection tells whether that was a rejection.
   * @param {unknown} error
   */
  async #explainBreakage(error) {
    if (endsSession(error)) this.markBroken(error);
    if (!this.#breakage || this.#hasSentCommit || this.#isClosed || error instanceof PalisadeError) return error;
    // The pool may have no room for another connection until this one is gone.
    this.#giveBack();
    /** @type {unknown} */
    let loss;
    const inquiry = this.#checkElsewhere().catch((failure) => (loss = failure));
    await waitUntil(performance.now() + INQUIRY_MS, inquiry);
    if (!(loss instanceof LockLost)) return error;
    this.#breakage = loss;
    if (this.#isInTransaction) this.#failure = loss;
    return loss;
  }

  async #checkElsewhere() {
    const other = new Guard(this.#holder, await this.#link.borrowAnother());
    await other.#runAlone(() => {}).finally(() => other.release());
  }

  /** @template T @param {Classification} statement @param {() => Promise<T>} perform */
  async #dispatch({ kind, commits }, perform) {
    this.#refuseUncheckable(kind);
    if (kind === "end" || kind === "chain") return await this.#end(kind, commits, perform);
    if (kind === "begin") return await this.#begin(perform);
    if (kind === "undo") return await this.#undo(perform);
    await this.#prepare();
    if (this.#failure) throw this.#failure;
    if (kind === "work" && !this.#isInTransaction) return await this.#runAlone(perform);
    if (kind === "work") await this.#check();
    return await this.#perform(perform);
  }

  /** @param {Kind} kind */
  #refuseUncheckable(kind) {
    if (kind === "refused") {
      const advice = "Send BEGIN, COMMIT and ROLLBACK by themselves. In MySQL, send DDL and CALL through the unwrapped pool.";
      throw refusal("this statement, because it may end its transaction", advice);
    }
    if (kind === "savepoint" && !this.#isInTransaction) throw refusal("a savepoint outside a transaction", "Begin one first.");
    if (this.#isForOneStatement && (kind === "begin" || kind === "chain")) {
      throw refusal("a transaction that begins on the pool", "Take a connection from the pool, and begin it there.");
    }
  }

  async #prepare() {
    await this.#holder.checkHold();
    if (this.#breakage) throw this.#breakage;
    await this.#holder.claimOnce(() => this.#claim());
  }

  async #claim() {
    try {
      await new Promise((resolve, reject) => {
        this.#abortClaim = reject;
        this.#holder.present(this.#link.claim, { writes: false }).then(resolve, reject);
      });
    } catch (error) {
      await this.#rollBack();
      throw error;
    }
  }

  /** @template T @param {() => Promise<T>} perform */
  async #begin(perform) {
    try {
      await this.#prepare();
      this.#isChecked = false;
      const result = await this.#perform(perform);
      this.#isInTransaction = true;
      this.#failure = undefined;
      return result;
    } catch (error) {
      // The statement may have taken effect, for example if the driver has only stopped waiting for it.
      if (!this.#isInTransaction && !(error instanceof PalisadeError)) await this.#rollBack();
      this.#failedBegin = { upTo: this.#queued, error };
      throw error;
    }
  }

  /** @template T @param {() => Promise<T>} perform */
  async #undo(perform) {
    this.#isChecked = false;
    const result = await this.#perform(perform);
    if (!(this.#failure instanceof LockLost)) this.#failure = undefined;
    return result;
  }

  /** @template T @param {Kind} kind @param {boolean} commits @param {() => Promise<T>} perform */
  async #end(kind, commits, perform) {
    try {
      if (commits && this.#failure) throw this.#failure;
      if (commits || kind === "chain") await this.#prepare();
      if (commits) await this.#checkLateWrite();
      this.#hasSentCommit = commits;
      const result = await this.#perform(perform);
      this.#reset(kind === "chain");
      return result;
    } catch (error) {
      // Some errors end the transaction, and others don't. A check protects nothing if only the guard sees a transaction.
      await this.#rollBack();
      throw error;
    }
  }

  /** @template T @param {() => T | Promise<T>} perform */
  async #runAlone(perform) {
    try {
      await this.#link.send("START TRANSACTION");
      await this.#check();
      const result = await this.#perform(perform);
      await this.#checkLateWrite();
      this.#hasSentCommit = true;
      await this.#perform(() => this.#link.send("COMMIT"));
      this.#reset(false);
      return result;
    } catch (error) {
      await this.#rollBack();
      throw error;
    }
  }

  async #check() {
    try {
      this.#isChecked ||= await this.#holder.present(this.#link.share, { writes: true });
      this.#wasReadOnly ||= !this.#isChecked;
    } catch (error) {
      if (error instanceof PalisadeError) this.#failure = error;
      throw error;
    }
  }

  /** Before PostgreSQL 16, a function can write in a read-only transaction, or make it writable. */
  async #checkLateWrite() {
    const { shareIfWritten } = /** @type {Required<Link>} */ (this.#link);
    if (this.#wasReadOnly && !this.#isChecked) await this.#holder.present(shareIfWritten, { writes: true });
  }

  /** @template T @param {() => T | Promise<T>} perform */
  async #perform(perform) {
    if (this.#breakage) throw this.#breakage;
    try {
      return await perform();
    } catch (cause) {
      // MySQL may have rolled the transaction back.
      this.#isChecked = false;
      const error = await this.#holder.noteRejection(cause);
      if (error !== cause && this.#isInTransaction) this.#failure = error;
      throw error;
    }
  }

  async #rollBack() {
    if (!this.#breakage) await this.#link.send("ROLLBACK").catch((error) => this.markBroken(error));
    this.#reset(false);
  }

  /** @param {boolean} isInTransaction */
  #reset(isInTransaction) {
    this.#isInTransaction = isInTransaction;
    this.#isChecked = false;
    this.#wasReadOnly = false;
    this.#failure = undefined;
  }
}
