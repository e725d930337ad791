// Finds and reads contexts, as docs/use/contexts.md describes. The client reads its context again for each new connection, which
// a keepalive may need. So the files are read synchronously: an asynchronous read uses Node's thread pool, and would delay the
// keepalive while the program keeps that pool busy.

import { X509Certificate } from "node:crypto";
import { existsSync, readlinkSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, isAbsolute, resolve } from "node:path";
import process from "node:process";
import { createSecureContext } from "node:tls";
import { badArgument, badContext } from "./errors.js";
import { listItems, parseContext, parseEndpoints, readText } from "./input.js";

const LOCAL_ENDPOINT = "127.0.0.1:7170";
const TEXT_FIELDS = ["authority", "server_name", "token", "token_file", "certificate_file", "key_file"];

/** Returns `{ endpoints, path, secureContext, serverName, token }`. Invariant: `token` is only set if TLS is used. */
export function findSettings({ context, endpoints }, environment = process.env) {
  if (environment.PALISADE_TEST_CLUSTER) {
    // A test must never reach the cluster that the program names.
    context = environment.PALISADE_TEST_CLUSTER;
    endpoints = undefined;
  }
  context ||= environment.PALISADE_CONTEXT;
  if (!context) endpoints ??= listItems(environment.PALISADE_ENDPOINTS ?? "");
  if (!context && !endpoints) context = selectedContext(environment);
  const settings = context ? readSettings(contextPath(context, environment)) : { endpoints: [LOCAL_ENDPOINT] };
  try {
    return { ...settings, endpoints: parseEndpoints(endpoints ?? settings.endpoints, Boolean(settings.secureContext)) };
  } catch (error) {
    throw endpoints ? badArgument(error.message) : badContext(`could not use the context ${settings.path}: ${error.message}`);
  }
}

/**
 * Returns the absolute path of a context that is given by name or by path. It doesn't resolve symbolic links: Kubernetes
 * updates a mounted secret by changing a link, so a resolved path would keep pointing to the old file.
 */
function contextPath(named, { XDG_CONFIG_HOME = "", HOME }) {
  // Reject the JSON itself. Treating it as a path would put it into an error message, including the access token.
  if (typeof named !== "string" || /^\s*\{/.test(named)) {
    throw badContext("could not use the context: give its name or path instead of its content");
  }
  if (/[/\\.]/.test(named)) return resolve(named);
  const folder = isAbsolute(XDG_CONFIG_HOME) ? XDG_CONFIG_HOME : resolve(HOME || homedir(), ".config");
  return resolve(folder, "palisade", `${named}.json`);
}

/**
 * Returns the path of the context that the user has selected, or undefined if there is none. current.json is a link to that
 * file. The result is the link's target, so a running client keeps its cluster when the user selects another context.
 */
function selectedContext(environment) {
  const link = contextPath("current", environment);
  try {
    return resolve(dirname(link), readlinkSync(link));
  } catch {
    return existsSync(link) ? link : undefined;
  }
}

export function readSettings(path) {
  const read = (file) => readText(resolve(dirname(path), file));
  try {
    const file = parse(read(path));
    return {
      path,
      endpoints: file.endpoints,
      serverName: file.server_name,
      secureContext: secureContext(file, read),
      token: accessToken(file, read),
    };
  } catch (error) {
    throw badContext(`could not use the context ${path}: ${error.message}`);
  }
}

function parse(text) {
  const file = { ...parseContext(text) };
  for (const [field, value] of Object.entries(file)) {
    if (field === "endpoints") continue;
    if (!TEXT_FIELDS.includes(field)) throw new Error(`it has the unknown field "${field}"`);
    if (value !== null && (typeof value !== "string" || !value)) throw new Error(`\`${field}\` must be a nonempty string`);
  }
  return file;
}

function secureContext({ authority, certificate_file, key_file }, read) {
  if ((certificate_file || key_file) && !(certificate_file && key_file && authority)) {
    throw new Error("a certificate needs `certificate_file`, `key_file` and `authority`");
  }
  if (!authority) return undefined;
  try {
    new X509Certificate(authority);
  } catch {
    throw new Error("`authority` must have a certificate in PEM format");
  }
  const identity = certificate_file ? { cert: read(certificate_file), key: read(key_file) } : {};
  return createSecureContext({ ca: authority, minVersion: "TLSv1.3", ...identity });
}

function accessToken({ authority, token, token_file }, read) {
  if (!token && !token_file) return undefined;
  if (token && token_file) throw new Error("it has both `token` and `token_file`; remove one of them");
  if (!authority) throw new Error("an access token is only sent over TLS; add the cluster's CA certificate as `authority`");
  token ??= read(token_file).trim();
  if (!/^[!-~]+$/.test(token)) throw new Error("the access token must be one word of printable ASCII characters");
  return token;
}
