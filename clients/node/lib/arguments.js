// @ts-check
// Checks the arguments of the public functions, so that a mistake fails its caller and nothing in the background.

import { badArgument } from "./errors.js";

/** The longest delay that `setTimeout` supports. With a longer one, the timer would fire immediately. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;
/** The nodes have the same limits. */
export const HOLD_MAX_RANGE_MS = { min: 1_000, max: 30 * 86_400_000 };
export const LOCKS_MAX = 64;

export const ONCE_OPTIONS = ["timeout", "signal", "metadata", "lockDelay", "holdMax"];
export const LOCK_OPTIONS = [...ONCE_OPTIONS, "capacity", "shared"];

/**
 * Returns the acquire request for a call of `lock`, without its number.
 * @param {string} name @param {import("../index.d.ts").LockOptions} options @param {string[]} known
 */
export function requestOf(name, options, known) {
  if (Array.isArray(name)) throw badArgument("this call takes one name; use withLocks or lockAll for several locks");
  checkOptions(options, known);
  const { timeout = Infinity, capacity, shared, metadata, lockDelay, holdMax } = options;
  if (timeout !== Infinity) checkTime("timeout", timeout, { min: 0, max: TIMEOUT_MAX_MS });
  if (holdMax !== undefined) checkTime("holdMax", holdMax, HOLD_MAX_RANGE_MS);
  return {
    lock: name,
    wait: timeout !== 0,
    mode: shared ? "shared" : "exclusive",
    capacity,
    metadata,
    lock_delay_ms: lockDelay,
    hold_max_ms: holdMax && Math.round(holdMax),
  };
}

/**
 * Returns the acquire request for a call of `lockAll`, without its number.
 * @param {readonly string[]} names @param {import("../index.d.ts").LockSetOptions & { capacity?: number }} options
 * @returns {import("./types.d.ts").AcquireRequest}
 */
export function requestOfAll(names, options) {
  if (options?.capacity !== undefined) throw badArgument("a request for several locks cannot have a capacity");
  checkOptions(options, [...ONCE_OPTIONS, "shared"]);
  const { shared, ...common } = options;
  const further = typeof shared === "boolean" ? [] : shared ?? [];
  if (!Array.isArray(names)) throw badArgument('the names of the locks must be an array, such as ["a", "b"]');
  if (!Array.isArray(further)) throw badArgument("shared must be true, false or an array of further lock names");
  checkNames([...names, ...further]);
  const locks = [
    ...names.map((lock) => ({ lock, mode: shared === true ? "shared" : "exclusive" })),
    ...further.map((lock) => ({ lock, mode: "shared" })),
  ];
  return { ...requestOf("", common, ONCE_OPTIONS), lock: undefined, mode: undefined, locks };
}

/** @param {unknown[]} names */
function checkNames(names) {
  if (names.length === 0 || names.length > LOCKS_MAX) {
    throw badArgument(`a request must have between 1 and ${LOCKS_MAX} locks, but has ${names.length}`);
  }
  names.forEach(checkName);
  const repeated = names.find((name, position) => names.indexOf(name) !== position);
  if (repeated !== undefined) throw badArgument(`the request lists the lock ${repeated} twice`);
}

/** Rejects only what the nodes couldn't parse. They check the rest. @param {unknown} name */
export function checkName(name) {
  if (typeof name !== "string") throw badArgument(`the name of a lock must be a string, but has the type ${typeof name}`);
  if (/\p{Cs}/u.test(name)) throw badArgument("the name of the lock has half of a surrogate pair");
}

/**
 * Rejects unknown options. Otherwise a misspelled timeout would wait forever.
 * @param {object & { signal?: Partial<AbortSignal> | null }} options @param {string[]} known
 */
export function checkOptions(options, known) {
  if (typeof options !== "object" || options === null || Array.isArray(options)) {
    throw badArgument(`the options must be an object with any of these fields: ${known.join(", ")}`);
  }
  const unknown = Object.keys(options).find((option) => !known.includes(option));
  if (unknown) throw badArgument(`the option "${unknown}" is unknown; the options are ${known.join(", ")}`);
  const signal = options.signal ?? undefined;
  if (signal !== undefined && !(signal.addEventListener && signal.removeEventListener)) {
    throw badArgument("signal must be an AbortSignal, such as the `signal` of an AbortController");
  }
}

/** @param {string} option @param {unknown} value @param {{ min: number, max: number }} range */
export function checkTime(option, value, { min, max }) {
  if (typeof value !== "number" || !(value >= min && value <= max)) {
    throw badArgument(`${option} must be a number between ${min} and ${max} milliseconds, but is ${value}`);
  }
}

/** @param {string} method @param {unknown} work */
export function checkWork(method, work) {
  if (typeof work !== "function") throw badArgument(`the last argument of ${method} must be a function`);
}
