// @ts-check
// Implements `Fence`. index.d.ts describes its members.
//
// holder.js presents a token, and guard.js decides when. postgres.js and mysql.js fit them to the drivers, which they don't import.

import { readFileSync } from "node:fs";
import { checkOptions } from "../arguments.js";
import { badArgument } from "../errors.js";
import { GRANT } from "../hold.js";
import { Holder } from "./holder.js";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

/** @import { FenceOptions, Queryable } from "../../index.d.ts" */
/** @import { Grant } from "../hold.js" */
/** @typedef {{ [GRANT]?: () => Grant }} Hold */
/** @typedef {"claim" | "share" | "admit"} Step */
/** @typedef {FenceOptions & { patterns: string[], resource: string }} Rules */
/**
 * @typedef {object} Driver
 * @property {string} name
 * @property {(db: any, sql: string) => Promise<void>} install
 * @property {(db: any, step: Step, key: import("./holder.js").Key) => Promise<void>} call
 * @property {(pool: any, holder: Holder) => object} wrap
 */

export class Fence {
  #driver;
  #rules;
  /**
   * For each grant, the `Holder` for each pool or connection. So a hold claims once, however often it wraps a pool.
   * @type {WeakMap<Grant, WeakMap<Queryable, Holder>>}
   */
  #holders = new WeakMap();

  /** @param {string | string[]} locks @param {FenceOptions} [options] */
  static postgres(locks, options) {
    return new Fence(postgres, locks, options);
  }

  /** @param {string | string[]} locks @param {FenceOptions} [options] */
  static mysql(locks, options) {
    return new Fence(mysql, locks, options);
  }

  /** @param {Driver} driver @param {string | string[]} locks @param {FenceOptions} options */
  constructor(driver, locks, options = {}) {
    checkOptions(options, ["cluster", "capacity", "sharedWriters", "resource"]);
    this.#driver = driver;
    this.#rules = { ...options, patterns: [locks].flat(), resource: options.resource ?? driver.name };
    checkRules(this.#rules);
  }

  get sql() {
    return readFileSync(new URL(`../../sql/${this.#driver.name}.sql`, import.meta.url), "utf8");
  }

  /** @param {Queryable} db */
  async install(db) {
    await this.#driver.install(db, this.sql);
  }

  /** @param {Queryable} pool @param {Hold} hold */
  wrap(pool, hold) {
    return this.#driver.wrap(pool, this.#holderOf(hold, pool));
  }

  /** @param {Queryable} connection @param {Hold} hold */
  claim(connection, hold) {
    return this.#call("claim", connection, hold);
  }

  /** @param {Queryable} connection @param {Hold} hold */
  share(connection, hold) {
    return this.#call("share", connection, hold);
  }

  /** @param {Queryable} connection @param {Hold} hold */
  admit(connection, hold) {
    return this.#call("admit", connection, hold);
  }

  /** @param {Step} step @param {Queryable} connection @param {Hold} hold */
  async #call(step, connection, hold) {
    const holder = this.#holderOf(hold, connection);
    await holder.checkHold();
    await holder.present((key) => this.#driver.call(connection, step, key), { writes: step !== "claim" });
  }

  /** @param {Hold} hold @param {Queryable} db */
  #holderOf(hold, db) {
    if (typeof db?.query !== "function") throw badArgument("the first argument must be a pool or a connection of your driver");
    const grant = hold?.[GRANT]?.();
    if (!grant) throw badArgument("the hold must be a lock, a run of `once`, or the result of holdFromEnvironment()");
    if (!this.#holders.has(grant)) this.#holders.set(grant, new WeakMap());
    const holders = /** @type {WeakMap<Queryable, Holder>} */ (this.#holders.get(grant));
    if (!holders.has(db)) holders.set(db, new Holder(grant, this.#rules));
    return /** @type {Holder} */ (holders.get(db));
  }
}

/** @param {Rules} rules */
function checkRules({ patterns, cluster, capacity = 1, sharedWriters = false, resource }) {
  /** @param {unknown} pattern */
  const isPattern = (pattern) => typeof pattern === "string" && /^([^*]+|([^*]+\/)?\*)$/.test(pattern);
  if (patterns.length === 0 || !patterns.every(isPattern)) {
    throw badArgument(`a fence needs names of locks, or patterns such as "orders/*", but has ${JSON.stringify(patterns)}`);
  }
  if (cluster !== undefined && !/^[0-9a-f]{32}$/.test(cluster)) {
    throw badArgument(`the cluster ID must be 32 hex digits in lower case, but is ${cluster}`);
  }
  if (!Number.isInteger(capacity) || capacity < 1) throw badArgument(`capacity must be a positive integer, but is ${capacity}`);
  if (typeof sharedWriters !== "boolean") throw badArgument("sharedWriters must be true or false");
  if (typeof resource !== "string" || !resource) throw badArgument("resource must be a nonempty string");
}
