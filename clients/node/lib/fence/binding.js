// @ts-check
// Tells which holds count for a statement on a wrapped pool.
//
// Every enclosing scope counts, unless a scope inside it supersedes it. Each fence has one main hold, usually the innermost.
// Only that one must allow writes, and only its release makes statements fail.

import { claimsOf } from "../hold.js";

/** @import { Grant } from "../hold.js" */
/** @import { Holder } from "./holder.js" */
/** @typedef {{ grant: Grant, depth: number, isOwn: boolean }} Scope `depth` grows outward. `isOwn` is false for another fence. */
/**
 * @typedef {object} Source One call of `wrap`.
 * @property {boolean} isConstant
 * @property {() => Scope[]} scopes Returns the caller's scopes whose lock the fence covers, the innermost first.
 * @property {(grant: Grant) => boolean} accepts
 * @property {(grant: Grant) => Holder} holderOf
 */
/** @typedef {{ source: Source, holder: Holder, isMain: boolean }} Hold */
/** @typedef {Hold[]} Holds */

export class Binding {
  #sources;

  /** @param {object} pool The pool of the driver. @param {Source[]} sources */
  constructor(pool, sources = []) {
    this.pool = pool;
    this.#sources = sources;
    this.isConstant = sources.some((source) => source.isConstant);
  }

  /** @param {Source} source */
  with(source) {
    return new Binding(this.pool, [...this.#sources, source]);
  }

  /** Returns the holds of the caller. Call this before anything asynchronous. */
  holds() {
    const found = this.#sources.map((source) => source.scopes());
    const all = found.length === 1 ? found[0] : found.flat();
    /** @type {Holds} */
    const holds = [];
    this.#sources.forEach((source, index) => {
      const scopes = found[index].filter((scope) => !all.some((inner) => supersedes(inner, scope)));
      const main = scopes.find(({ isOwn }) => isOwn) ?? scopes[0];
      for (const scope of scopes) {
        const isMain = scope === main;
        if (isMain || source.accepts(scope.grant)) holds.push({ source, holder: source.holderOf(scope.grant), isMain });
      }
    });
    return holds.length > 1 ? withoutRepeats(holds).sort(byLock) : holds;
  }
}

/** @param {Scope} inner @param {Scope} outer */
function supersedes({ grant, depth }, outer) {
  if (depth >= outer.depth) return false;
  if (outer.grant.isReleased?.()) return !grant.isReleased?.();
  return replaces(grant, outer.grant);
}

/** Returns whether a hold is the other one, or a newer one of the same lock and slot. @param {Grant} grant @param {Grant} other */
export function replaces(grant, other) {
  const { name, slot, token, sequencer } = other;
  if (grant.name !== name || grant.slot !== slot || grant.token < token) return false;
  return grant === other || claimsOf(grant.sequencer).iss === claimsOf(sequencer).iss;
}

/** A pool that is wrapped twice finds the same outer scope twice. @param {Holds} holds */
function withoutRepeats(holds) {
  return holds.filter(({ holder, isMain }, index) =>
    isMain || !holds.some((other, at) => other.holder.grant === holder.grant && (other.isMain || at < index))
  );
}

/** Checks in different orders could deadlock with waiting claims. @param {Hold} first @param {Hold} second */
export function byLock({ holder: { grant: first } }, { holder: { grant: second } }) {
  if (first.name === second.name) return first.slot - second.slot;
  return first.name < second.name ? -1 : 1;
}

/** The program can release an outer hold while a statement waits for its turn. @param {Hold} hold */
export function stillCounts({ holder, isMain }) {
  return isMain || !holder.isReleased;
}

/** Makes the runs of `once` among the holds wait for a statement. @template T @param {Holds} holds @param {Promise<T>} statement */
export function followed(holds, statement) {
  return holds.reduce((promise, { holder }) => holder.grant.openWork?.follow(promise) ?? promise, statement);
}
