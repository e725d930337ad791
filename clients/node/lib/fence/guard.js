// @ts-check
// Follows the transactions of one borrowed connection, and adds the claim and the checks to its statements.
//
// Programs can send statements without waiting for earlier ones. So the statements take turns here, and the driver gets each one
// only after its check has succeeded. Statements without a hold go straight to the driver, and the guard later asks what they did.

import { LockLost, PalisadeError } from "../errors.js";
import { stillCounts } from "./binding.js";
import { needingSpares } from "./claims.js";
import { endsSession, explainLone, refusal } from "./errors.js";
import { findLoss } from "./inquiry.js";
import { Transaction } from "./transaction.js";
import { runUnborrowed } from "./unborrowed.js";

/** @import { Holds } from "./binding.js" */
/** @import { Link } from "./drivers.d.ts" */
/** @import { Holder } from "./holder.js" */
/** @typedef {import("./statements.js").Classification & { text: string }} Description */
/** @typedef {Description | (() => Description | Promise<Description>)} Describe A function runs in the turn of its statement. */
/** @typedef {Description & { holds: Holds, perform: () => unknown }} Statement */

export class Guard {
  /** True once the program has released the connection. */
  #isReleased = false;
  #link;
  #isForOneStatement;
  /** @type {Promise<unknown> | undefined} */
  #turn;
  #queued = 0;
  #finished = 0;
  /**
   * If BEGIN fails, so do the statements that were already queued behind it. Otherwise each would commit by itself.
   * @type {{ upTo: number, error: unknown } | undefined}
   */
  #failedBegin;
  /** @type {Transaction | undefined} */
  #transaction;
  /** A transaction that was already open in the pool, as some tests arrange it. @type {Transaction | undefined} */
  #inherited;
  /** Who may have begun or ended a transaction that the guard hasn't seen. @type {"pool" | "program" | undefined} */
  #unseen;
  #hasAutocommit = true;
  /** The error after which the state of the connection is unknown. @type {unknown} */
  #breakage;
  /** True once the pool has the connection. */
  #isClosed = false;
  /** True if the current statement has sent a commit. If that fails, nobody knows whether it took effect. */
  #hasSentCommit = false;
  /**
   * Fails the step of `untilDestroyed`. Other connections wait for a claim, and mysql drops the callbacks of a closed connection.
   * @type {((reason: unknown) => void) | undefined}
   */
  #abort;

  /** @param {Link} link */
  constructor(link, { isForOneStatement = false } = {}) {
    this.#link = link;
    this.#isForOneStatement = isForOneStatement;
    if (link.mayBeInTransaction) this.#unseen = "pool";
    link.onError = (error) => this.markBroken(error);
  }

  get isBeginDeferred() {
    return this.#transaction?.isDeferred ?? false;
  }

  get #isIdle() {
    return this.#finished === this.#queued;
  }

  /** Returns true if the caller must give its statement straight to the driver. @param {Holds} holds */
  stepAside(holds) {
    if (holds.length > 0 || this.#transaction || !this.#isIdle) return false;
    this.#unseen = "program";
    this.#link.restore?.();
    return true;
  }

  /**
   * Runs a statement of the program in its turn. `perform` sends it. There is no result if its session has ended, and it isn't needed.
   * @template T @param {Holds} holds @param {Describe} describe
   * @param {() => Promise<T>} perform @returns {Promise<T | undefined>}
   */
  run(holds, describe, perform) {
    // An ORM closes a connection as soon as its session has ended, but the transaction goes on using it.
    if (this.#isReleased && holds.length > 0 && endsSession(this.#breakage)) return this.#explainEnd(holds);
    if (this.#isReleased) return runUnborrowed(holds, describe, perform);
    const result = this.#runChecked(holds, describe, perform) ?? this.#enqueue(async () => {
      if (this.#failedBegin && this.#finished < this.#failedBegin.upTo) throw this.#failedBegin.error;
      if (holds.length === 0 && !this.#transaction) return await this.#performUnseen(perform);
      const { kind, commits, text } = typeof describe === "function" ? await describe() : describe;
      const statement = { kind, commits, text, holds, perform };
      this.#hasSentCommit = false;
      try {
        if (this.#unseen) await this.#catchUp();
        if (this.isBeginDeferred && !this.#breakage) await this.#transaction?.beginFor(statement);
        return await this.#dispatch(statement);
      } catch (error) {
        return await this.#handleFailure(statement, error);
      }
    });
    return /** @type {Promise<T | undefined>} */ (result);
  }

  /**
   * Sends work at once if its transaction is checked. Most statements come this way, because each promise in a block is slow.
   * @param {Holds} holds @param {Describe} describe @param {() => Promise<unknown>} perform
   */
  #runChecked(holds, describe, perform) {
    const transaction = this.#transaction;
    if (typeof describe === "function" || describe.kind !== "work" || !this.#isIdle || this.#unseen || this.#breakage) return;
    if (!transaction?.admitAtOnce(holds, describe.text)) return;
    this.#hasSentCommit = false;
    /** @param {unknown} error */
    const fail = async (error) => await this.#handleFailure({ ...describe, holds, perform }, await transaction.noteError(error));
    return this.#takeTurn(perform().catch(fail));
  }

  /** Gives the connection back after its queued statements, and rolls back an open transaction of a hold. */
  release() {
    this.#isReleased = true;
    if (this.#isIdle && !this.#transaction) return this.#giveBack();
    // A job that ends now must not find this transaction open.
    if (this.#isIdle) this.#transaction?.end(this.#transaction === this.#inherited ? "unknown" : "rolled back");
    return this.#enqueue(async () => {
      if (this.#transaction && this.#transaction === this.#inherited) {
        // The transaction stays open in the pool, so it still needs its timeout.
        this.#link.mustRestore = false;
        await this.#forget("unknown");
      }
      if (this.#transaction) await this.#rollBack();
      await this.#giveBack();
    });
  }

  /** Closes the connection without waiting for its statements. @param {unknown} reason */
  destroy(reason = new Error("the connection was closed")) {
    this.#isReleased = true;
    this.markBroken(reason);
    this.#abort?.(reason);
    this.#transaction?.end("rolled back");
    this.#giveBack();
  }

  /** @param {unknown} reason */
  markBroken(reason) {
    this.#breakage ??= reason;
  }

  /** @template T @param {Promise<T>} step @returns {Promise<T>} */
  #untilDestroyed(step) {
    return new Promise((resolve, reject) => {
      this.#abort = reject;
      step.then(resolve, reject);
    });
  }

  #giveBack() {
    if (this.#isClosed) return;
    this.#isClosed = true;
    return this.#link.release(this.#breakage);
  }

  /** @template T @param {() => Promise<T>} action */
  #enqueue(action) {
    return this.#takeTurn((this.#turn ?? Promise.resolve()).then(action));
  }

  /** @template T @param {Promise<T>} result */
  #takeTurn(result) {
    const finish = () => this.#finished++;
    this.#queued++;
    this.#turn = result.then(finish, finish);
    return result;
  }

  /**
   * Frameworks lose their connection if BEGIN or ROLLBACK throws, so only work and commits report a loss.
   * @param {Statement} statement @param {unknown} cause
   */
  async #handleFailure({ kind, commits, holds }, cause) {
    if (endsSession(cause)) this.markBroken(cause);
    if (this.#breakage && kind === "end" && !commits) return void await this.#forget("rolled back");
    const error = await this.#explainBreakage(cause, this.#transaction?.holds ?? holds);
    if (error instanceof LockLost && (kind === "begin" || kind === "undo")) return;
    if (kind === "begin") this.#failedBegin = { upTo: this.#queued, error };
    throw error;
  }

  /**
   * A newer holder ends the sessions that block it. So a check on another connection tells whether that was a rejection.
   * @param {unknown} error @param {Holds} holds
   */
  async #explainBreakage(error, holds) {
    if (!this.#breakage || this.#hasSentCommit || this.#isClosed || error instanceof PalisadeError) return error;
    // The pool may have no room for another connection until this one is gone.
    this.#giveBack();
    const loss = await findLoss(this.#link, holds);
    if (!loss) return error;
    this.#breakage = loss;
    if (this.#transaction) this.#transaction.failure = loss;
    return loss;
  }

  /** @param {Holds} holds @returns {Promise<never>} */
  async #explainEnd(holds) {
    throw await findLoss(this.#link, holds) ?? this.#breakage;
  }

  /** @param {Statement} statement */
  #dispatch(statement) {
    const { kind, commits, holds, perform } = statement;
    const isFenced = holds.length > 0 || this.#transaction?.holders.some((holder) => !holder.isReleased);
    if (!isFenced && (!this.#transaction || this.#mayEndCheck(statement))) return this.#performUnseen(perform);
    this.#refuseUncheckable(statement);
    if (kind === "end" || kind === "chain") {
      if (commits) this.#transaction?.take(holds);
      return this.#end(statement);
    }
    return this.#transaction ? this.#runInside(this.#transaction, statement) : this.#runOutside(statement);
  }

  async #catchUp() {
    if (this.#breakage) throw this.#breakage;
    const { isInTransaction, hasAutocommit } = await this.#untilDestroyed(this.#link.readState());
    this.#hasAutocommit = hasAutocommit;
    if (!isInTransaction && hasAutocommit) await this.#forget("unknown");
    else if (!this.#transaction) this.#open([]);
    if (this.#unseen === "pool") this.#inherited = this.#transaction;
    this.#unseen = undefined;
  }

  /** @param {Statement} statement */
  #mayEndCheck({ kind }) {
    return kind === "refused" || (kind === "maintenance" && this.#link.commitsImplicitly && Boolean(this.#transaction));
  }

  /** @param {Statement} statement */
  #refuseUncheckable(statement) {
    const { kind } = statement;
    if (this.#mayEndCheck(statement)) {
      const advice = "Send BEGIN, COMMIT and ROLLBACK by themselves. In MySQL, send DDL and CALL without a hold.";
      throw refusal("this statement, because it may end its transaction", advice);
    }
    if (kind === "savepoint" && !this.#transaction) throw refusal("a savepoint outside a transaction", "Begin one first.");
    if (this.#isForOneStatement && (kind === "begin" || kind === "chain")) {
      throw refusal("a transaction that begins on the pool", "Take a connection from the pool, and begin it there.");
    }
  }

  /** @param {Transaction} transaction @param {Statement} statement */
  async #runInside(transaction, { kind, holds, text, perform }) {
    if (kind !== "undo") transaction.take(holds);
    if (this.#breakage) throw this.#breakage;
    const canWrite = kind === "work" || kind === "maintenance";
    if (canWrite && !transaction.admitAtOnce(holds, text)) await transaction.admit(holds, text);
    const result = await this.#perform(perform);
    if (kind === "savepoint") transaction.noteSavepoint(text);
    if (kind === "undo") transaction.noteUndo(text);
    if (kind === "begin" && this.#link.commitsImplicitly) {
      await this.#forget("committed");
      this.#open(holds);
    }
    return result;
  }

  /** @param {Statement} statement */
  async #runOutside(statement) {
    const { kind, holds, perform } = statement;
    if (kind === "work") return await this.#runAlone(statement);
    if (kind === "maintenance") {
      await this.#runAlone({ ...statement, perform() {} });
      // The statement runs after the transaction of its check, when the standby may have been promoted.
      if (holds.some((hold) => stillCounts(hold) && !hold.holder.hasClaimed)) {
        throw refusal("a maintenance statement on a standby", "Run it on the primary.");
      }
    } else if (!areReady(holds)) {
      // The claim comes before a snapshot, and before a setting for the next transaction. The first work reports its failure.
      await this.#claim(holds).catch(() => {});
    }
    return await (kind === "begin" ? this.#begin(statement) : this.#perform(perform));
  }

  /** @param {Holds} holds */
  async #claim(holds) {
    for (const hold of holds) {
      if (!stillCounts(hold)) continue;
      const { holder } = hold;
      await holder.checkHold();
      if (this.#breakage) throw this.#breakage;
      if (holder.enclosing) needingSpares.add(this.#link.lender);
      if (!holder.hasClaimed) await holder.claimOnce(() => this.#sendClaim(holder));
    }
  }

  /** @param {Holder} holder */
  async #sendClaim(holder) {
    if (this.#breakage) throw this.#breakage;
    try {
      if (!await this.#untilDestroyed(this.#link.beginClaim(holder.notes))) return false;
      await this.#untilDestroyed(holder.present(this.#link.finishClaim, { writes: false }));
      return true;
    } catch (error) {
      await this.#rollBack();
      throw error;
    }
  }

  /** @param {Statement} statement */
  async #begin({ holds, text, perform }) {
    try {
      const result = this.#link.deferBegin?.(text);
      this.#open(holds).isDeferred = Boolean(result);
      return result ?? await this.#perform(perform);
    } catch (error) {
      // The statement may have taken effect, for example if the driver has only stopped waiting for it.
      await this.#rollBack();
      throw error;
    }
  }

  /** @param {Statement} statement */
  async #end({ kind, commits, holds, perform }) {
    try {
      if (commits) await (this.#transaction?.admitCommit() ?? this.#claim(holds));
      this.#hasSentCommit = commits;
      const result = /** @type {{ command?: string } | undefined} */ (await this.#perform(perform));
      // PostgreSQL answers the COMMIT of a failed transaction with ROLLBACK, and without an error.
      await this.#forget(commits && result?.command !== "ROLLBACK" ? "committed" : "rolled back");
      if (kind === "chain") this.#open(holds);
      return result;
    } catch (error) {
      // Some errors end the transaction, and others don't. A check protects nothing if only the guard sees a transaction.
      await this.#rollBack();
      throw error;
    }
  }

  /** @param {Statement} statement */
  async #runAlone({ holds, text, perform }) {
    if (!areReady(holds)) await this.#claim(holds);
    try {
      const transaction = this.#open(holds);
      await transaction.begin();
      if (!transaction.admitAtOnce(holds, text)) await transaction.admit(holds, text);
      const result = await this.#perform(perform);
      await transaction.checkLateWrites();
      this.#hasSentCommit = true;
      await this.#perform(() => this.#link.send("COMMIT"));
      await this.#forget("committed");
      return result;
    } catch (error) {
      await this.#rollBack();
      throw explainLone(error);
    }
  }

  /** @param {() => unknown} perform */
  async #perform(perform) {
    if (this.#breakage) throw this.#breakage;
    try {
      return await perform();
    } catch (error) {
      throw await this.#transaction?.noteError(error) ?? error;
    }
  }

  /** @param {() => unknown} perform */
  #performUnseen(perform) {
    this.#unseen = "program";
    if (!this.#transaction) this.#link.restore?.();
    return this.#perform(perform);
  }

  /** @param {Holds} holds */
  #open(holds) {
    if (this.#breakage) throw this.#breakage;
    if (holds.length === 0) this.#link.restore?.();
    this.#transaction = new Transaction(this.#link, holds, (ask) => this.#isIdle ? this.#enqueue(ask) : undefined);
    return this.#transaction;
  }

  async #rollBack() {
    if (!this.#breakage && !this.isBeginDeferred) await this.#link.send("ROLLBACK").catch((error) => this.markBroken(error));
    await this.#forget("rolled back");
  }

  /** @param {Parameters<Transaction["end"]>[0]} outcome */
  #forget(outcome) {
    const transaction = this.#transaction;
    this.#transaction = undefined;
    if (!this.#hasAutocommit) this.#unseen = "program";
    return transaction?.end(outcome);
  }
}

/** @param {Holds} holds */
function areReady(holds) {
  return holds.every(({ holder }) => holder.hasClaimed && !holder.loss());
}
