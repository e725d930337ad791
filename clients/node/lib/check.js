// @ts-check
// Asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields.

import { checkOptions } from "./arguments.js";
import { steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS } from "./cluster.js";
import { badArgument } from "./errors.js";

/** @import { CheckOptions, CheckResult } from "../index.d.ts" */
/** @import { Calls } from "./calls.js" */

/**
 * @param {Calls} calls @param {string | null | undefined} sequencer @param {string} lock @param {CheckOptions} options
 * @returns {Promise<CheckResult>}
 */
export async function checkSequencer(calls, sequencer, lock, options) {
  // JSON would leave out a missing name, and the holder of any lock would then pass.
  if (typeof lock !== "string") throw badArgument("check needs the name of the lock as its second argument");
  checkOptions(options, ["mode", "slot", "capacity", "token", "signal"]);
  const { signal, ...expected } = options;
  // JSON would turn NaN into null, which the nodes don't compare.
  const invalid = Object.entries(expected).find(([, value]) => typeof value === "number" && !Number.isFinite(value));
  if (invalid) throw badArgument(`${invalid[0]} must be an integer, but is ${invalid[1]}`);
  const limits = { signal, deadline: steadyNow() + CALL_TIMEOUT_MS };
  const { result } = await calls.call("check_sequencer", { sequencer, lock, ...expected }, limits);
  const { state, message, token, slot, mode, client } = result;
  return { isCurrent: state === "current", state, message, token, slot, mode, client };
}
