// @ts-check
// Builds the stand-in for the module of a driver. An ORM makes its own pools and connections with it, and each of them is wrapped.

import { refusal } from "./errors.js";

/** @typedef {(db: any, create?: () => any) => object} Wrap `create` makes another connection like `db`. */

/** Returns undefined if `driver` isn't the module pg. @param {any} driver @param {Wrap} wrap @returns {object | undefined} */
export function wrapPgModule(driver, wrap) {
  if (typeof driver?.Client !== "function" || typeof driver.Pool !== "function") return;
  /** @param {Function} kind */
  const wrapClass = (kind) =>
    new Proxy(kind, {
      construct: (_, given, target) =>
        wrap(Reflect.construct(kind, given, target), again(given, () => Reflect.construct(kind, given))),
    });
  return withMembers(driver, {
    Client: wrapClass(driver.Client),
    Pool: wrapClass(driver.Pool),
    // TypeORM switches to this module if pg-native is installed.
    get native() {
      return wrapPgModule(driver.native, wrap) ?? null;
    },
  });
}

/** Returns undefined if `driver` isn't a module of mysql or mysql2. @param {any} driver @param {Wrap} wrap */
export function wrapMysqlModule(driver, wrap) {
  if (typeof driver?.createConnection !== "function" || typeof driver.createPool !== "function") return;
  /** @param {unknown[]} given */
  const createConnection = (...given) => {
    const created = driver.createConnection(...given);
    if (created.then) return created.then((/** @type {object} */ connection) => wrap(connection));
    return wrap(created, again(given, () => driver.createConnection(...given)));
  };
  return withMembers(driver, {
    createConnection,
    ...(driver.connect && { connect: createConnection }),
    createPool: (/** @type {unknown[]} */ ...given) => wrap(driver.createPool(...given)),
    createPoolCluster() {
      throw refusal("a cluster of pools", "Wrap a pool of the primary.");
    },
  });
}

/** Two connections can't share a socket that the program has opened. @param {any[]} given @param {() => object} create */
function again([settings], create) {
  return typeof settings?.stream === "object" ? undefined : create;
}

/** An ES module can't be changed, and has no prototype. @param {any} driver @param {object} members */
function withMembers(driver, members) {
  const copy = Object.create(driver, Object.getOwnPropertyDescriptors(members));
  for (const name of Object.keys(driver).filter((name) => !Object.hasOwn(members, name))) {
    Object.defineProperty(copy, name, { value: name === "default" ? copy : driver[name], enumerable: true, writable: true });
  }
  return copy;
}
