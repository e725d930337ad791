// @ts-check
// Describes a hold to a fence. A hold is a `Lock`, a `Run`, or the lock of the `palisade` command that started this process.

import { Buffer } from "node:buffer";
import { existsSync, readFileSync } from "node:fs";
import process from "node:process";
import { Calls } from "./calls.js";
import { steadyNow } from "./clock.js";
import { CALL_TIMEOUT_MS, Cluster } from "./cluster.js";
import { badArgument, lostLock, PalisadeError } from "./errors.js";
import { findSettings } from "./settings.js";

/** The key of the method that returns the `Grant` of a hold. It returns the same object each time. */
export const GRANT = Symbol("grant");

/**
 * @typedef {object} Grant
 * @property {string} name
 * @property {number} token
 * @property {number} slot
 * @property {string} sequencer
 * @property {string} client
 * @property {boolean} isShared
 * @property {boolean} [isShard]
 * @property {boolean} isAfterRelease True if the previous holder has released the lock. A claim then waits longer for its commit.
 * @property {() => import("./types.d.ts").Cluster} cluster
 * @property {() => void} check Throws if the hold is known to be lost.
 * @property {(reason: { detail: string }) => void} lose
 * @property {() => boolean} [isReleased] Returns whether the program has released the hold before any loss.
 * @property {import("./open-work.js").OpenWork} [openWork] Exists for a run of `once`.
 * @property {Promise<void>} [report] The latest report of a rejection.
 */

/**
 * Returns the claims of a sequencer that came from the cluster. An empty one has none.
 * @param {string} sequencer @returns {{ iss?: string, client?: string, mode?: string, sid?: number, num?: number }}
 */
export function claimsOf(sequencer) {
  return sequencer ? JSON.parse(Buffer.from(sequencer.split(".")[1], "base64url").toString()) : {};
}

/** @param {Calls} calls @param {AbortSignal} [signal] @returns {Promise<string>} */
export async function askClusterId(calls, signal) {
  const status = await calls.call("get_status", { local: true }, { signal, deadline: steadyNow() + CALL_TIMEOUT_MS });
  return status.cluster_id;
}

/** @param {Grant} grant @returns {Promise<string>} */
export async function clusterIdOf(grant) {
  return claimsOf(grant.sequencer).iss?.replace("palisade:", "") ?? await askClusterId(new Calls(grant.cluster(), 10_000));
}

/** @param {string} [name] One of several locks of the command. */
export function holdFromEnvironment(name) {
  const environment = { ...process.env };
  const { lock, token, slot, sequencer, claims } = readHold(environment, name ?? environment.PALISADE_LOCK);
  const file = environment.PALISADE_SEQUENCER_FILE;
  /** @type {Cluster | undefined} */
  let cluster;
  /** @type {Error | undefined} */
  let loss;
  /** @type {Grant} */
  const grant = {
    name: lock,
    token,
    slot,
    sequencer,
    client: claims.client ?? "",
    isShared: claims.mode === "s",
    isShard: Boolean(environment.PALISADE_SHARD_COUNT),
    isAfterRelease: ["released", "closed", "cancelled"].includes(environment.PALISADE_PREVIOUS_ENDED ?? ""),
    cluster: () => (cluster ??= new Cluster(findSettings({ context: undefined, endpoints: undefined }, environment))),
    lose: (reason) => (loss ??= lostLock(`lost ${lock} (token ${token}): ${reason.detail}`)),
    check() {
      if (!loss && file && !existsSync(file)) grant.lose({ detail: "`palisade` no longer holds it" });
      if (loss) throw loss;
    },
  };
  // These aren't enumerable, so that logging the hold doesn't print the sequencer.
  const hidden = { sequencer: { get: () => latestSequencer(sequencer, file) }, [GRANT]: { value: () => grant } };
  return Object.defineProperties({ name: lock, token, slot, check: grant.check }, hidden);
}

/**
 * After a rotation of the cluster key, the file has the same claims with a new signature. It may be of another lock.
 * @param {string} first @param {string | undefined} file
 */
function latestSequencer(first, file) {
  if (!first || !file) return first;
  try {
    const latest = readFileSync(file, "utf8").trim();
    return latest.split(".")[1] === first.split(".")[1] ? latest : first;
  } catch {
    return first;
  }
}

/** @param {Record<string, string | undefined>} environment @param {string | undefined} name */
function readHold(environment, name) {
  const { PALISADE_LOCK, PALISADE_TOKEN, PALISADE_SLOT, PALISADE_SEQUENCER, PALISADE_HELD } = environment;
  /** @param {string} detail */
  const noHold = (detail) => new PalisadeError("NO_HOLD", detail, "Run this program under `palisade lock` or `palisade shards`.");
  if (!PALISADE_LOCK || !PALISADE_TOKEN) throw noHold("PALISADE_LOCK or PALISADE_TOKEN is not set");
  const first = { lock: name, token: Number(PALISADE_TOKEN), slot: Number(PALISADE_SLOT ?? 0), sequencer: PALISADE_SEQUENCER };
  /** @type {{ lock: string, token: number, slot: number, sequencer?: string } | undefined} */
  const held = name === PALISADE_LOCK
    ? first
    : parse("PALISADE_HELD", () => JSON.parse(PALISADE_HELD || "[]").find(isNamed(name)));
  if (!held) throw noHold(`PALISADE_HELD doesn't list ${name}`);
  if (!Number.isSafeInteger(held.token) || held.token < 1) {
    throw badArgument(`the token of ${name} in the environment is invalid`);
  }
  if (!Number.isSafeInteger(held.slot) || held.slot < 0) throw badArgument(`the slot of ${name} in the environment is invalid`);
  const sequencer = held.sequencer ?? "";
  return { ...held, sequencer, claims: parse("PALISADE_SEQUENCER", () => claimsOf(sequencer)) };
}

/** @param {string | undefined} name @returns {(held: { lock: string }) => boolean} */
function isNamed(name) {
  return ({ lock }) => lock === name;
}

/** @template T @param {string} variable @param {() => T} read @returns {T} */
function parse(variable, read) {
  try {
    return read();
  } catch {
    // The message of the parser would quote a sequencer.
    throw badArgument(`${variable} doesn't have the value that \`palisade\` gave it`);
  }
}
