// @ts-check
// Asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields.

import { Buffer } from "node:buffer";
import { checkOptions } from "./arguments.js";
import { steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS } from "./cluster.js";
import { badArgument } from "./errors.js";

/** @import { CheckOptions, CheckResult } from "../index.d.ts" */
/** @import { Calls } from "./calls.js" */
/** @import { CheckQueue } from "./check-queue.js" */

/** The nodes refuse longer texts. */
const LOCK_BYTES_MAX = 512;
const SEQUENCER_BYTES_MAX = 4_096;
const SLOTS_MAX = 2 ** 31 - 1;
const PRINTABLE_ASCII = /^[ -~]*$/;
const HIDDEN_CHARACTER = /[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/u;

/**
 * @param {Calls} calls @param {CheckQueue} queue
 * @param {string | null | undefined} sequencer @param {string} lock @param {CheckOptions} options
 * @returns {Promise<CheckResult>}
 */
export async function checkSequencer(calls, queue, sequencer, lock, options) {
  // JSON would leave out a missing name, and the holder of any lock would then pass.
  if (typeof lock !== "string") throw badArgument("check needs the name of the lock as its second argument");
  checkOptions(options, ["mode", "slot", "capacity", "token", "signal"]);
  const { signal, ...expected } = options;
  for (const [name, value] of Object.entries(expected)) checkNumber(name, value);
  const request = { sequencer: sequencer ?? "", lock, ...expected };
  if (!isBatchable(request)) {
    const { result } = await calls.call("check_sequencer", request, { signal, deadline: steadyNow() + CALL_TIMEOUT_MS });
    return resultOf(result);
  }
  return resultOf(await queue.check(JSON.stringify(request), signal));
}

/** @param {string} name @param {unknown} value */
function checkNumber(name, value) {
  // JSON would turn NaN into null, which the nodes don't compare.
  if (typeof value === "number" && !Number.isFinite(value)) throw badArgument(`${name} must be an integer, but is ${value}`);
  if (typeof value === "bigint") throw new TypeError(`${name} must be a number, but is a BigInt; convert it with Number()`);
}

/** @param {Omit<CheckResult, "isCurrent">} result @returns {CheckResult} */
function resultOf({ state, message, token, slot, mode, client }) {
  return { isCurrent: state === "current", state, message, token, slot, mode, client };
}

/**
 * Returns whether a request is valid and means the same in a batch. There, one invalid item would fail all the others, an empty
 * lock name or a token of 0 would match any hold, and a token without a sequencer would be checked as an unsigned grant.
 * @param {CheckOptions & { sequencer: string, lock: string }} request
 */
function isBatchable({ sequencer, lock, mode, slot, capacity, token }) {
  if (lock === "" || (sequencer === "" && token != null)) return false;
  if (!isVisibleText(lock, LOCK_BYTES_MAX) || !isVisibleText(sequencer, SEQUENCER_BYTES_MAX)) return false;
  if (mode != null && mode !== "exclusive" && mode !== "shared") return false;
  return isUnsetOrWithin(slot, 0, SLOTS_MAX) && isUnsetOrWithin(capacity, 1, SLOTS_MAX) && isUnsetOrWithin(token, 1, Infinity);
}

/** @param {unknown} text @param {number} bytesMax */
function isVisibleText(text, bytesMax) {
  if (typeof text !== "string") return false;
  if (PRINTABLE_ASCII.test(text)) return text.length <= bytesMax;
  return Buffer.byteLength(text) <= bytesMax && !HIDDEN_CHARACTER.test(text);
}

/** @param {number | undefined} number @param {number} min @param {number} max */
function isUnsetOrWithin(number, min, max) {
  return number == null || (Number.isSafeInteger(number) && min <= number && number <= max);
}
