// @ts-check
// Reads an HTTP response, which can come from a node or from a proxy. `answers` in clients/vectors.json has the cases.

import { errorOf, isDenial, unreachable } from "./errors.js";

/**
 * Returns `{ body }` or `{ error, status, isFinal, mayHaveArrived }`. `Transport.post` explains them.
 * @param {string} endpoint @param {number} status @param {string} text @param {string} operation
 */
export function decode(endpoint, status, text, operation) {
  const body = parse(text);
  if (status === 200 && isSuccess(body, operation)) return { body };
  if (status >= 400 && typeof body?.title === "string") {
    const error = errorOf({ ...body, status });
    return { error, status, isFinal: status < 500 && status !== 429 && !isDenial(error), mayHaveArrived: status >= 500 };
  }
  if (status === 413) {
    const detail = `the request is too large for a proxy at ${endpoint}`;
    const error = errorOf({ status, title: "TOO_LARGE", detail, advice: "Raise the proxy's limit for the size of requests." });
    return { error, status, isFinal: true };
  }
  const error = unreachable(`${endpoint} sent status ${status}, but not the response of a Palisade node`);
  // A body that ends with its connection can be cut off without any other sign.
  const isCutOff = status === 200 && body === undefined && /^(\{|$)/.test(text);
  // A proxy may have passed the request on before it gave up.
  return { error, mayHaveArrived: status >= 500 || isCutOff };
}

/** @param {string} text */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Checks all that the client later iterates. An exception there would have no caller, and would end the process.
 * @param {any} body @param {string} operation
 */
function isSuccess(body, operation) {
  if (operation === "get_status") return typeof body?.cluster_id === "string";
  if (operation === "me") return typeof body?.principal === "string";
  if (operation === "list_principals") return Array.isArray(body?.principals);
  if (operation === "check_sequencer") return typeof body?.result?.message === "string";
  if (operation === "check") return isListOfObjects(body?.results) && typeof body.results[0]?.message === "string";
  if (operation === "report_rejections") return isListOfObjects([body]);
  if (body?.addresses && !isListOfTexts(body.addresses.members)) return false;
  if (operation === "observe_holders") return isObservation(body);
  if (body?.lock) return isListOfObjects(body.lock.slots);
  if (body?.revision) return true;
  const { granted, queued = [], failed = [], also_granted = [], active } = body ?? {};
  if (active && !Array.isArray(active.numbers)) return false;
  return isListOfObjects(granted) && isListOfObjects(queued) && isListOfObjects(failed) && Array.isArray(also_granted);
}

/** @param {any} body */
function isObservation(body) {
  return typeof body?.index === "number" && isListOfObjects(body.changed) && isListOfObjects(body.failed ?? []);
}

/** @param {unknown} list */
function isListOfObjects(list) {
  return Array.isArray(list) && list.every((item) => typeof item === "object" && item !== null);
}

/** @param {unknown} list */
function isListOfTexts(list) {
  return Array.isArray(list) && list.every((item) => typeof item === "string");
}
