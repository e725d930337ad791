// @ts-check
// Implements `Fence`. index.d.ts describes its members.
//
// binding.js finds the holds of a statement, holder.js presents a token, and guard.js and transaction.js decide when.
// postgres.js and mysql.js fit them to the drivers, which they don't import.

import { readFileSync } from "node:fs";
import { checkOptions, checkWork } from "../arguments.js";
import { connect } from "../client.js";
import { badArgument, PalisadeError } from "../errors.js";
import { GRANT } from "../hold.js";
import { currentBlocks, inBlocks } from "../scope.js";
import { Binding, replaces } from "./binding.js";
import { cached } from "./facade.js";
import { accepts, checkGrant, covers, Holder } from "./holder.js";
import { mysql } from "./mysql.js";
import { postgres } from "./postgres.js";

/** @import { FenceOptions, Queryable } from "../../index.d.ts" */
/** @import { Grant } from "../hold.js" */
/** @import { Key, Notes } from "./holder.js" */
/** @typedef {{ [GRANT]?: () => Grant }} Hold */
/** @typedef {"claim" | "share" | "admit"} Step */
/** @typedef {FenceOptions & { patterns: string[], resource: string }} Rules */
/** @typedef {{ tables: string[], cluster: string, patterns: string[], roles: string[] }} Protection */
/**
 * @typedef {object} Driver
 * @property {string} name
 * @property {(db: any, sql: string) => Promise<void>} install
 * @property {(db: any, protection: Protection) => Promise<void>} protect
 * @property {(db: any, protection: Protection) => Promise<void>} [report]
 * @property {(db: any, tables: string[]) => Promise<void>} [unprotect]
 * @property {(db: any, step: Step, key: Key, notes: Notes) => Promise<void>} call
 * @property {(pool: any) => object} coreOf Returns the pool without its layer of promises.
 * @property {(db: any, binding: Binding, create?: () => any) => object} wrap
 * @property {(module: unknown, wrap: import("./modules.js").Wrap) => object | undefined} wrapModule
 */

/** The binding of each wrapped pool. A second `wrap` extends it, so a connection has one guard. @type {WeakMap<object, Binding>} */
const bindings = new WeakMap();

export class Fence {
  #driver;
  #rules;
  /** Fences with the same identity share their blocks. */
  #identity;
  /** For each grant, the `Holder` for each pool or connection. So a hold claims once, however often it wraps a pool. */
  #holdersOf = cached((/** @type {Grant} */ grant) => cached(() => new Holder(grant, this.#rules)));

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
    this.#rules = { ...options, patterns: [locks].flat().sort(), resource: options.resource ?? driver.name };
    checkRules(this.#rules);
    this.#identity = JSON.stringify([driver.name, this.#rules.patterns, this.#rules.resource, options.cluster]);
  }

  get sql() {
    return readFileSync(new URL(`../../sql/${this.#driver.name}.sql`, import.meta.url), "utf8");
  }

  /** @param {Queryable} db */
  async install(db) {
    await this.#driver.install(db, this.sql);
  }

  /** @param {Queryable} db @param {string | string[]} tables @param {{ roles?: string | string[] }} options */
  async report(db, tables, options = {}) {
    checkQueryable(db);
    if (!this.#driver.report) throw badArgument("only PostgreSQL supports report-only mode; call protect");
    await this.#driver.report(db, await this.#protection(tables, options));
  }

  /** @param {Queryable} db @param {string | string[]} tables @param {{ roles?: string | string[] }} options */
  async protect(db, tables, options = {}) {
    checkQueryable(db);
    await this.#driver.protect(db, await this.#protection(tables, options));
  }

  /** @param {Queryable} db @param {string | string[]} tables */
  async unprotect(db, tables) {
    checkQueryable(db);
    if (!this.#driver.unprotect) {
      throw badArgument("unprotect needs PostgreSQL; in MySQL, drop the triggers whose names start with palisade_");
    }
    await this.#driver.unprotect(db, namesOf("tables", tables));
  }

  /** @param {string | string[]} tables @param {{ roles?: string | string[] }} options */
  async #protection(tables, options) {
    checkOptions(options, ["roles"]);
    const names = { tables: namesOf("tables", tables), roles: namesOf("roles", options.roles ?? []) };
    if (names.tables.length === 0) throw badArgument("protect needs at least one table");
    return { ...names, cluster: this.#rules.cluster ?? await askForCluster(), patterns: this.#rules.patterns };
  }

  /** @param {Queryable} target @param {[Hold?]} hold An undefined hold is an error, because the pool would stay unfenced. */
  wrap(target, ...hold) {
    const constant = hold.length > 0 ? this.#grantOf(hold[0]) : undefined;
    return this.#driver.wrapModule(target, (db, create) => this.#wrap(db, constant, create)) ?? this.#wrap(target, constant);
  }

  /** @param {Queryable} pool @param {Grant | undefined} constant @param {() => object} [create] */
  #wrap(pool, constant, create) {
    checkQueryable(pool);
    const core = this.#driver.coreOf(pool) ?? pool;
    const inner = bindings.get(core) ?? new Binding(core);
    const binding = inner.with({
      isConstant: Boolean(constant),
      scopes: () => this.#scopes(constant),
      accepts: (grant) => accepts(this.#rules, grant),
      holderOf: (grant) => this.#holdersOf(grant)(inner.pool),
    });
    const wrapped = this.#driver.wrap(pool, binding, create);
    bindings.set(this.#driver.coreOf(wrapped), binding);
    return wrapped;
  }

  /** @template T @param {Hold} hold @param {() => T} work */
  async attach(hold, work) {
    checkWork("attach", work);
    const grant = this.#grantOf(hold);
    // A job that schedules its next run inside its scope would otherwise collect holds, and each statement looks at all of them.
    const enclosing = currentBlocks()?.filter((outer) =>
      outer.fence.#identity !== this.#identity || !replaces(grant, outer.grant)
    );
    return await inBlocks([{ fence: this, grant }, ...enclosing ?? []], work);
  }

  /**
   * The block of another fence counts too if its lock fits. Otherwise it would silently stay unfenced.
   * @param {Grant | undefined} constant The hold of a bound pool, which counts as the innermost one.
   */
  #scopes(constant) {
    const scopes = constant ? [{ grant: constant, depth: -1, isOwn: true }] : [];
    currentBlocks()?.forEach(({ fence, grant }, depth) => {
      const isOwn = fence.#identity === this.#identity;
      if (isOwn || (fence.#driver === this.#driver && covers(this.#rules, grant))) scopes.push({ grant, depth, isOwn });
    });
    return scopes;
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
    checkQueryable(connection);
    const holder = this.#holdersOf(this.#grantOf(hold))(connection);
    await holder.checkHold();
    await holder.present((key, notes) => this.#driver.call(connection, step, key, notes), { writes: step !== "claim" });
  }

  /** @param {Hold | undefined} hold */
  #grantOf(hold) {
    const grant = hold?.[GRANT]?.();
    if (!grant) throw badArgument("the hold must be a lock, a run of `once`, or the result of holdFromEnvironment()");
    checkGrant(this.#rules, grant);
    return grant;
  }
}

async function askForCluster() {
  try {
    return await connect().clusterId();
  } catch (error) {
    if (!(error instanceof PalisadeError)) throw error;
    const advice = "Run tests with `palisade dev -- COMMAND`. Otherwise choose a context, or give the fence a `cluster`.";
    throw new PalisadeError(error.code, `protecting a table needs the cluster's ID, but ${error.detail}`, advice);
  }
}

/** @param {Queryable} db */
function checkQueryable(db) {
  if (typeof db?.query !== "function") throw badArgument("the first argument must be a pool or a connection of your driver");
}

/** @param {string} what @param {string | string[]} given */
function namesOf(what, given) {
  const names = [given].flat();
  if (names.every((name) => typeof name === "string" && name)) return names;
  throw badArgument(`the ${what} must be a name or a list of names, but are ${JSON.stringify(given)}`);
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
