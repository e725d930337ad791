// @ts-check
// Keeps the holds of one open transaction, and checks their tokens in it.

import { LockLost, PalisadeError } from "../errors.js";
import { byLock, stillCounts } from "./binding.js";
import { claimElsewhere, needingSpares } from "./claims.js";
import { namesOtherLock, refusal } from "./errors.js";

/** @import { Hold, Holds, Source } from "./binding.js" */
/** @import { Link } from "./drivers.d.ts" */
/** @import { Holder } from "./holder.js" */

/**
 * @typedef {object} Member A hold that the transaction has taken.
 * @property {Source} source
 * @property {Holder} holder
 * @property {boolean} isMain True if it was the main hold of its latest statement.
 * @property {boolean} [wasMain] True if it was the main hold of any statement.
 * @property {boolean} seesClaim True if the claim has committed before the snapshot of the transaction.
 * @property {number} lastWork The position of the last work in its block, or 0.
 * @property {boolean} [isChecked]
 * @property {boolean} [wasChecked] True if the transaction may still have the locks of a check.
 * @property {boolean} [wasReadOnly] True if the database has skipped a check.
 */

const READ = /^[\s(]*(SELECT|SHOW|SET|EXPLAIN|DESC|DESCRIBE|TABLE|VALUES)\b/i;

export class Transaction {
  /** Why the fence hasn't accepted this transaction. Its commit throws this error. @type {unknown} */
  failure;
  /** True while the server has not got BEGIN. It travels with the check, which saves a round trip. */
  isDeferred = false;
  #link;
  #whenIdle;
  /** In the order of their checks. @type {Member[]} */
  #members = [];
  #position = 0;
  /** The position of each savepoint. @type {Map<string, number>} */
  #savepoints = new Map();
  #hasOnlyReads = true;

  /**
   * @param {Link} link @param {Holds} holds The holds in whose block the transaction begins.
   * @param {(ask: () => Promise<boolean>) => Promise<boolean> | undefined} whenIdle Runs `ask` unless the connection is busy.
   */
  constructor(link, holds, whenIdle) {
    this.#link = link;
    this.#whenIdle = whenIdle;
    this.take(holds);
    for (const member of this.#members) member.seesClaim = member.holder.hasClaimed;
  }

  get holders() {
    return this.#members.map(({ holder }) => holder);
  }

  get holds() {
    return /** @type {Holds} */ (this.#members);
  }

  /** @param {Holds} holds */
  take(holds) {
    const changed = holds.filter((hold) => !this.#has(hold));
    for (const hold of changed) this.#refuseSibling(hold, holds);
    for (const hold of changed) {
      const member = this.#memberOf(hold) ?? this.#add(hold);
      member.isMain = hold.isMain;
      member.wasMain ||= hold.isMain;
      // Its check as an outer hold didn't ask whether it may write.
      if (hold.isMain && hold.holder.grant.isShared) member.isChecked = false;
    }
  }

  /** @param {Hold} hold @param {Holds} holds */
  #refuseSibling(hold, holds) {
    if (!hold.isMain || this.#memberOf(hold)) return;
    const sibling = this.#members.find((member) =>
      member.source === hold.source && member.wasMain && !member.holder.isReleased && !includes(holds, member)
    );
    if (!sibling) return;
    const what = `a statement of ${hold.holder} in a transaction of ${sibling.holder}`;
    throw refusal(what, "Commit first, or use another connection.");
  }

  /** @param {Hold} hold */
  #add({ source, holder, isMain }) {
    /** @type {Member} */
    const member = { source, holder, isMain, seesClaim: false, lastWork: 0 };
    this.#members.unshift(member);
    this.#members.sort(byLock);
    holder.grant.openWork?.add(this);
    if (holder.enclosing && holder.enclosing !== this) needingSpares.add(this.#link.lender);
    return member;
  }

  /** Returns whether `take` has nothing to do for this hold. @param {Hold} hold */
  #has(hold) {
    return this.#memberOf(hold)?.isMain === hold.isMain || !stillCounts(hold);
  }

  /** @param {Hold} hold */
  #memberOf({ holder }) {
    return this.#members.find((member) => member.holder === holder);
  }

  /** Begins the transaction, together with the check of its first hold if that has claimed. */
  begin() {
    const [first] = this.#members;
    return first.seesClaim ? this.#share(first, this.#link.beginAndShare) : this.#link.send("START TRANSACTION");
  }

  /** Sends a deferred BEGIN before this statement. @param {{ kind: string, holds: Holds }} statement */
  async beginFor({ kind, holds }) {
    const [{ holder, seesClaim }] = this.#members;
    const canCheck = kind === "work" && seesClaim && !holder.loss() && holds.every((hold) => this.#has(hold));
    this.isDeferred = false;
    try {
      await (canCheck ? this.begin() : this.#link.send("BEGIN"));
    } catch (error) {
      // The transaction may not have begun, so nothing may write in it.
      this.failure = error;
      throw error;
    }
  }

  /** Prepares for a statement that can write. A released hold counts only in its own block. @param {Holds} holds */
  async admit(holds, text = "") {
    const unchecked = [];
    for (const member of this.#members) {
      if (member.holder.isReleased && !includes(holds, member)) continue;
      await member.holder.checkHold();
      if (!member.isChecked) unchecked.push(member);
    }
    if (!this.failure) await this.#check(unchecked);
    if (this.failure) throw this.failure;
    if (this.#hidesTestWrites(holds)) await this.#link.noteRelease?.();
    this.#noteWork(holds, text);
  }

  /** A test often runs in one transaction. That keeps the token of a job, and so would hide later writes without one. @param {Holds} holds */
  #hidesTestWrites(holds) {
    return holds.length === 0 && this.#members.length > 0 && this.#members.every(({ holder }) => holder.hasEndedInTest);
  }

  /** Works like `admit` if that needs no statement, and otherwise returns false. @param {Holds} holds @param {string} text */
  admitAtOnce(holds, text) {
    if (this.failure || !holds.every((hold) => this.#has(hold))) return false;
    if (this.#members.some(({ holder, isChecked }) => !isChecked || holder.loss()) || this.#hidesTestWrites(holds)) return false;
    this.#noteWork(holds, text);
    return true;
  }

  /** @param {Holds} holds @param {string} text */
  #noteWork(holds, text) {
    for (const member of this.#members) {
      if (includes(holds, member)) member.lastWork = ++this.#position;
    }
    this.#hasOnlyReads &&= READ.test(text) && !/;\s*\S/.test(text);
  }

  /** A released hold can commit, because its check still blocks the next claim. */
  async admitCommit() {
    if (this.failure) throw this.failure;
    const unchecked = [];
    for (const member of this.#members.filter(({ holder }) => !holder.isReleased)) {
      await member.holder.checkHold();
      // The transaction may have written before the block.
      if (!member.seesClaim && !member.wasChecked) unchecked.push(member);
    }
    if (unchecked.length > 0) await this.#check(unchecked);
    await this.checkLateWrites();
  }

  /** Before PostgreSQL 16, a function can write in a read-only transaction, or make it writable. */
  async checkLateWrites() {
    const { shareIfWritten } = this.#link;
    for (const { holder, isMain, wasReadOnly, isChecked } of this.#members) {
      if (shareIfWritten && wasReadOnly && !isChecked) await holder.present(shareIfWritten, { writes: isMain });
    }
  }

  /** @param {Member[]} members */
  async #check(members) {
    try {
      // All claims come before the first check, which takes the snapshot.
      const due = [];
      for (const member of members) {
        if (member.seesClaim || await this.#claimBeside(member)) due.push(member);
        else member.wasReadOnly = true;
      }
      for (const member of due) {
        if (member.seesClaim || await this.#finishClaim(member)) await this.#share(member, this.#link.share);
        else member.wasReadOnly = true;
      }
    } catch (error) {
      // In MySQL, a failed check rolls the transaction back, including the checks of its other holds.
      const undoesChecks = this.#link.commitsImplicitly && this.#members.some(({ isChecked }) => isChecked);
      if (error instanceof PalisadeError ? error.code !== "REFUSED" : undoesChecks) this.failure = error;
      throw error;
    }
  }

  /** @param {Member} member @param {Link["share"]} share */
  async #share(member, share) {
    member.isChecked = await member.holder.present(share, { writes: member.isMain });
    member.wasChecked ||= member.isChecked;
    member.wasReadOnly ||= !member.isChecked;
  }

  /**
   * Claims on another connection for a hold that hadn't claimed, or wasn't known, when the transaction began.
   * Returns false on a standby. @param {Member} member
   */
  async #claimBeside({ holder }) {
    if (!holder.hasClaimed && holder.notes.hasMetStandby && await this.#link.readsOnStandby()) return false;
    // A claim on another connection would wait for this transaction, and then end its session.
    const blocksClaim = this.#members.some((other) => other.wasChecked && other.holder.hasLockOf(holder));
    if (!holder.hasClaimed) holder.enclosing = this;
    if (!holder.hasClaimed && !blocksClaim) await claimElsewhere(holder, this.#link);
    return true;
  }

  /** Checks the snapshot, or claims in this transaction if no other could. Returns false on a standby. @param {Member} member */
  async #finishClaim(member) {
    const { holder } = member;
    if (holder.hasClaimed) {
      await this.#link.checkSnapshot?.(holder.notes);
      member.seesClaim = true;
    } else {
      if (!await holder.present(this.#link.claimInside, { writes: false })) return false;
      holder.noteClaimIn(this);
    }
    return true;
  }

  /** @param {string} text */
  noteSavepoint(text) {
    if (/^\s*SAVEPOINT/i.test(text)) this.#savepoints.set(savepointIn(text), ++this.#position);
    else this.#savepoints.delete(savepointIn(text));
  }

  /** Notes a rollback to a savepoint. An unknown one counts as the start of the transaction. @param {string} text */
  noteUndo(text) {
    const position = this.#savepoints.get(savepointIn(text)) ?? 0;
    for (const { holder, lastWork } of this.#members) {
      if (lastWork > position) holder.grant.openWork?.fail(this);
    }
    if (!(this.failure instanceof LockLost)) this.failure = undefined;
    this.#forgetChecks();
  }

  /** Returns the error that the program gets for a failed statement. @param {any} cause */
  async noteError(cause) {
    // MySQL may have rolled the transaction back. After a deadlock, it always has.
    this.#forgetChecks();
    if (cause?.errno === 1213) this.noteUndo("");
    for (const holder of this.holders.filter(({ grant }) => !namesOtherLock(cause, grant))) {
      const error = await holder.noteRejection(cause);
      if (error === cause) continue;
      this.failure = error;
      return error;
    }
    return cause;
  }

  #forgetChecks() {
    for (const member of this.#members) member.isChecked = false;
  }

  /** Returns true also if the answer is unknown. */
  async hasWritten() {
    const ask = this.#link.hasWritten ?? (() => Promise.resolve(!this.#hasOnlyReads));
    return await this.#whenIdle(ask)?.catch(() => true) ?? true;
  }

  /**
   * Resolves when the runs of `once` that have waited for this transaction have ended.
   * @param {"committed" | "rolled back" | "unknown"} outcome
   */
  end(outcome) {
    const runs = [];
    for (const holder of this.holders) {
      const { openWork } = holder.grant;
      holder.noteEndOf(this);
      if (!openWork) continue;
      if (outcome === "unknown") openWork.isIntact = false;
      if (outcome === "rolled back") openWork.fail(this);
      runs.push(openWork.remove(this));
    }
    if (runs.length > 0) return Promise.all(runs);
  }
}

/** @param {Holds} holds @param {Member} member */
function includes(holds, member) {
  return holds.some((hold) => hold.holder === member.holder && stillCounts(hold));
}

/** @param {string} text */
function savepointIn(text) {
  return /\b(?:SAVEPOINT|TO|RELEASE)\s+(?:SAVEPOINT\s+)?([^\s;]+)/i.exec(text)?.[1] ?? text;
}
