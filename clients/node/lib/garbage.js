// @ts-check
// Notices held locks that have become garbage, so that nobody can unlock them any more.

import process from "node:process";
import { setTimeout } from "./clock.js";

/** @import { Added } from "./acquisition.js" */
/** @typedef {import("./lock.js").Lock | import("./lock-set.js").LockSet} Handle */

/** Registering each lock would cost a busy client a tenth of its speed. So it registers only those that it holds this long. */
const YOUNG_MS = 50;

/** @type {FinalizationRegistry<Added>} */
const registry = new FinalizationRegistry((acquisition) => {
  const { session, name } = acquisition;
  // The program has been told not to rely on the remaining locks of a lost set.
  const isKept = acquisition.isKept && !acquisition.loss;
  if (!session.isActive(acquisition)) return;
  const result = isKept ? "it stays held until this process ends, because the program has used it" : "the client gives it up";
  const [kind, method] = acquisition.isSet ? ["set of locks", "withLocks"] : ["lock", "withLock"];
  const text = `the ${kind} ${name} became garbage without unlock(); ${result}. Use ${method}, or unlock in a finally block`;
  process.emitWarning(text, { type: "PalisadeWarning", code: "LOCK_FORGOTTEN" });
  if (!isKept) session.forget(acquisition);
});

/** The acquisition of each lock that waits for its registration. @type {Map<Handle, Added>} */
const young = new Map();
let isBusy = false;

/** @param {Handle} lock @param {Added} acquisition */
export function watch(lock, acquisition) {
  if (isBusy) return void young.set(lock, acquisition);
  registry.register(lock, acquisition);
  isBusy = true;
  setTimeout(registerYoung, YOUNG_MS).unref();
}

/** @param {Handle} lock */
export function unwatch(lock) {
  young.delete(lock);
}

function registerYoung() {
  for (const [lock, acquisition] of young) registry.register(lock, acquisition);
  young.clear();
  isBusy = false;
}
