// @ts-check
// Reads files and addresses as people save and type them (docs/reference/input.md).

import { Buffer, isUtf8 } from "node:buffer";
import { closeSync, openSync, readSync } from "node:fs";

export const TEXT_BYTES_MAX = 4 << 20;
const ENDPOINT = /^([\w.-]+|\[[0-9a-fA-F:.]+\]):\d{1,5}$/;

/** Reads a small file in UTF-8, without its byte order mark. @param {string} path */
export function readText(path) {
  /** @type {Buffer[]} */
  const chunks = [];
  const file = openSync(path, "r");
  try {
    for (let total = 0; chunks.at(-1)?.length !== 0;) {
      const chunk = Buffer.allocUnsafe(16 << 10);
      chunks.push(chunk.subarray(0, readSync(file, chunk)));
      total += chunks[chunks.length - 1].length;
      if (total > TEXT_BYTES_MAX) throw new Error(`${path} is larger than ${TEXT_BYTES_MAX >> 20} MiB; check its path`);
    }
  } finally {
    closeSync(file);
  }
  const bytes = Buffer.concat(chunks);
  // Without a byte order mark, UTF-16 can be valid UTF-8 in which every other character is NUL.
  if (!isUtf8(bytes) || bytes.includes(0)) {
    throw new Error(`${path} is not UTF-8 text; save it as UTF-8 (Windows PowerShell writes UTF-16 by default)`);
  }
  return bytes.toString().replace(/^\ufeff/, "");
}

/** @param {string} text @returns {unknown} */
export function parseContext(text) {
  if (!text.trim()) throw new Error("the file is empty; get a new context with `palisade access renew`");
  try {
    return JSON.parse(text);
  } catch {
    // The message of the parser quotes the file, which has the access token.
    if (/\}\s*\{/.test(text)) throw new Error("it has more than one JSON object; keep only the newest object");
    throw new Error(/,\s*[\]}]/.test(text) ? "it has a trailing comma" : "it isn't valid JSON");
  }
}

/** Returns the items of a list in which commas, blanks or both separate them, or null if it has none. @param {string} text */
export function listItems(text) {
  return text.match(/[^,\s]+/g);
}

/**
 * Returns each address once, as host:port. https:// needs `hasTls`, so that nobody who asks for TLS goes without it.
 * @param {unknown} texts @param {boolean} hasTls
 */
export function parseEndpoints(texts, hasTls) {
  const items = Array.isArray(texts) && listItems(texts.join());
  if (!items) throw new Error("`endpoints` must be an array with at least one host:port");
  const endpoints = items.map((item) => item.replace(hasTls ? /^https?:\/\//i : /^http:\/\//i, "").replace(/(?<!\/)\/+$/, ""));
  for (const endpoint of endpoints) {
    if (ENDPOINT.test(endpoint)) continue;
    const advice = /^https:\/\//i.test(endpoint)
      ? "; TLS needs a context with an `authority`, so name one, or remove https://"
      : "";
    throw new Error(`an endpoint must have the form host:port, but is "${endpoint}"${advice}`);
  }
  return [...new Set(endpoints)];
}
