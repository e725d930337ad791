// Decides what happens to each request of a batch. It has no I/O. `decisions` in clients/vectors.json has the cases, and explains
// the inputs and the actions.

import { isLoss, UNAVAILABLE } from "./errors.js";

/** The shortest time for which a release must fail before the client gives up its session. */
const STUCK_MIN_MS = 30_000;

/**
 * Returns the action for one request. `kind` is "try", "wait", "patient" or "release". The outcome has `scope`, `status` and
 * `title`, and the flags `hasTimedOut`, `isAlone`, `isSessionOver` and `isStuck`.
 */
export function decide(kind, outcome) {
  const { scope, status, title, isAlone } = outcome;
  if (status === 200) return "done";
  if (isLoss(status, title)) return kind === "release" ? decideLateRelease(outcome) : "restart";
  if (scope === "call" && (status === 400 || status === 413) && !isAlone) return "split";
  return kind === "release" ? decideRelease(outcome) : decideAcquire(kind, outcome);
}

/** Returns whether a release keeps failing although renewals succeed. An outage alone never makes a release stuck. */
export function isStuck({ ttl, firstFailure, renewalSent }) {
  return renewalSent - firstFailure >= Math.max(ttl, STUCK_MIN_MS);
}

function decideAcquire(kind, outcome) {
  if (outcome.scope === "request") return isTemporary(outcome) ? "repeat" : "fail";
  if (kind === "try") return "fail";
  return outcome.hasTimedOut || (kind === "patient" && outcome.title === UNAVAILABLE) ? "repeat" : "fail";
}

/** The work has ended within its local lease. So it did no harm if the session has expired or was closed since. */
function decideLateRelease({ scope, title }) {
  return scope === "call" && (title === "SESSION_EXPIRED" || title === "SESSION_CLOSED") ? "done" : "lost";
}

/** A session that is still renewed would keep the lock forever, so its releases are never dropped. */
function decideRelease(outcome) {
  if (outcome.isSessionOver) return outcome.scope === "request" ? "done" : "fail";
  if (outcome.isStuck) return "give up";
  return outcome.scope === "request" && isTemporary(outcome) ? "repeat" : "report";
}

function isTemporary({ status }) {
  return status === 429 || status >= 500;
}
