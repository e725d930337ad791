// Defines the errors of the client.

export class PalisadeError extends Error {
  name = "PalisadeError";

  constructor(code, detail, advice = "") {
    super(advice ? `${code}: ${detail}. ${advice}` : `${code}: ${detail}`);
    this.code = code;
    // The message already contains `detail` and `advice`. They aren't enumerable, so that a log doesn't show them twice.
    Object.defineProperties(this, { detail: { value: detail }, advice: { value: advice } });
  }
}

export class LockTimeout extends PalisadeError {
  name = "LockTimeout";
}

export class LockLost extends PalisadeError {
  name = "LockLost";
}

export const UNAVAILABLE = "UNAVAILABLE";

/** The errors which mean that the lock wasn't free in time, and those besides status 410 which mean that it is lost. */
const NOT_FREE = ["LOCK_HELD", "LOCK_HAS_WAITERS", "IN_LOCK_DELAY", "WAIT_TIMED_OUT"];
const ENDED = ["NOT_HELD", "ALREADY_ENDED", "REQUEST_TOO_OLD"];

export function isLoss(status, title) {
  return status === 410 || ENDED.includes(title);
}

/** Returns the error for a problem document. */
export function errorOf({ status, title, detail, advice }) {
  const Kind = isLoss(status, title) ? LockLost : NOT_FREE.includes(title) ? LockTimeout : PalisadeError;
  return new Kind(title, detail, advice);
}

/** Each caller gets its own error, because frameworks add request details to it. */
export function copyOf({ code, detail, advice }) {
  return new PalisadeError(code, detail, advice);
}

export function lostLock(detail) {
  return new LockLost("LOCK_LOST", detail, "Stop the work, and acquire the lock again.");
}

/** If the work has passed `lock.signal` to a function of Node.js, a loss arrives wrapped in an AbortError. */
export function unwrapLoss(error) {
  return error?.name === "AbortError" && error.cause instanceof LockLost ? error.cause : error;
}

export function badArgument(detail) {
  return new PalisadeError("BAD_ARGUMENT", detail);
}

export function badContext(detail) {
  return new PalisadeError("BAD_CONTEXT", detail, "`palisade context` lists your contexts.");
}

export function unreachable(detail) {
  const advice = "Check that the nodes run and that the endpoints are right. `palisade dev` starts a test cluster.";
  return new PalisadeError(UNAVAILABLE, detail, advice);
}

/** Returns whether the TLS handshake failed, or the node rejected the client's credential. */
export function isDenial(error) {
  return error?.code === "TLS_FAILED" || error?.code === "UNAUTHENTICATED";
}
