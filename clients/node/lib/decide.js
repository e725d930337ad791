// @ts-check
// Decides what happens to each request of a batch. It has no I/O. `decisions` in clients/vectors.json has the cases, and explains
// the inputs and the actions.

import { isLoss, UNAVAILABLE } from "./errors.js";

/** @typedef {"try" | "wait" | "patient" | "release"} Kind */
/**
 * @typedef {object} Outcome
 * @property {"call" | "request"} scope
 * @property {number} status
 * @property {string} title
 * @property {import("./errors.js").PalisadeError} [error]
 * @property {boolean} [hasTimedOut]
 * @property {boolean} [isAlone]
 * @property {boolean} [isSessionOver]
 * @property {boolean} [isStuck]
 */

/** The shortest time for which a release must fail before the client gives up its session. */
export const STUCK_MIN_MS = 30_000;

/** Returns the action for one request. @param {Kind} kind @param {Outcome} outcome */
export function decide(kind, outcome) {
  const { scope, status, title, isAlone } = outcome;
  if (status === 200) return "done";
  if (isLoss(status, title)) return kind === "release" ? decideLateRelease(outcome) : "restart";
  if (scope === "call" && (status === 400 || status === 413) && !isAlone) return "split";
  return kind === "release" ? decideRelease(outcome) : decideAcquire(kind, outcome);
}

/**
 * Returns whether a release keeps failing although renewals succeed. An outage alone never makes a release stuck.
 * @param {{ ttl: number, firstFailure: number, renewalSent: number }} times
 */
export function isStuck({ ttl, firstFailure, renewalSent }) {
  return renewalSent - firstFailure >= Math.max(ttl, STUCK_MIN_MS);
}

/** @param {Kind} kind @param {Outcome} outcome */
function decideAcquire(kind, outcome) {
  if (outcome.scope === "request") return isTemporary(outcome) ? "repeat" : "fail";
  if (kind === "try") return "fail";
  return outcome.hasTimedOut || (kind === "patient" && outcome.title === UNAVAILABLE) ? "repeat" : "fail";
}

/**
 * The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
 * @param {Outcome} outcome
 */
function decideLateRelease({ scope, title }) {
  return scope === "call" && (title === "SESSION_EXPIRED" || title === "SESSION_CLOSED") ? "done" : "lost";
}

/** A session that is still renewed would keep the lock forever, so its releases are never dropped. @param {Outcome} outcome */
function decideRelease(outcome) {
  if (outcome.isSessionOver) return outcome.scope === "request" ? "done" : "fail";
  if (outcome.isStuck) return "give up";
  return outcome.scope === "request" && isTemporary(outcome) ? "repeat" : "report";
}

/** @param {Outcome} outcome */
function isTemporary({ status }) {
  return status === 429 || status >= 500;
}
