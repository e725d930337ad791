// @ts-check
// Tells which holds count for a statement on a wrapped pool.

/** @import { Holder } from "./holder.js" */
/** @typedef {{ isConstant: boolean, current(): Holder | undefined }} Source One call of `wrap`. */
/** @typedef {{ source: Source, holder: Holder }[]} Holds */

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
    /** @type {Holds} */
    const holds = [];
    for (const source of this.#sources) {
      const holder = source.current();
      if (holder) holds.push({ source, holder });
    }
    return holds;
  }
}

/** Makes the runs of `once` among the holds wait for a statement. @template T @param {Holds} holds @param {Promise<T>} statement */
export function followed(holds, statement) {
  return holds.reduce((promise, { holder }) => holder.grant.openWork?.follow(promise) ?? promise, statement);
}
