// @ts-check
// Looks up host names in the background, and remembers their last good addresses. docs/internals/reconnecting.md has the rules.

import dns from "node:dns";
import net from "node:net";
import process from "node:process";
import { clearTimeout, setTimeout, steadyNow } from "./clock.js";
import { awaitNameServer } from "./name-servers.js";

/** How long connections wait for a lookup before they use the last good addresses. */
export const PROMPT_MS = 100;
/** Limits the age of the addresses for a client that can't verify its cluster. */
export const RECENT_MS = 30_000;
export const PREFETCH_INTERVAL_MS = 300_000;
const NAMES_MAX = 1_024;

/** All clients of a process share their lookups. @type {Map<string, HostName>} */
const names = new Map();

/** Returns undefined if the endpoint has an IP address. @param {string} endpoint */
export function hostNameOf(endpoint) {
  const host = endpoint.slice(0, endpoint.lastIndexOf(":"));
  if (host.startsWith("[") || net.isIP(host)) return undefined;
  if (names.size >= NAMES_MAX) names.clear();
  if (!names.has(host)) names.set(host, new HostName(host));
  return names.get(host);
}

class HostName {
  #host;
  /** @type {{ address: string, family: number }[]} */
  #addresses = [];
  /** @type {Promise<boolean> | undefined} */
  #running;
  /** Lets the running lookup stop waiting for a sign of life from a name server. @type {(() => void) | undefined} */
  #hurry;
  #askedAt = -Infinity;
  #endedAt = -Infinity;
  #refusedAt = Infinity;
  /** Why the last lookup has failed. @type {string | undefined} */
  #error;

  /** @param {string} host */
  constructor(host) {
    this.#host = host;
  }

  /**
   * Returns the addresses for a new connection. Unless they are current, the caller must verify the cluster there.
   * @param {boolean} canVerify
   */
  async resolve(canVerify) {
    const outcomes = [this.#start()];
    let timer;
    if (this.#isUsable(canVerify)) {
      const wait = Math.max(0, this.#askedAt + PROMPT_MS - steadyNow());
      outcomes.push(new Promise((resolve) => (timer = setTimeout(() => resolve(false), wait).unref())));
    }
    const isAnswered = await Promise.race(outcomes);
    clearTimeout(timer);
    if (!this.#isUsable(canVerify)) throw new Error(this.#describe());
    const followsRefusal = this.#endedAt > this.#refusedAt;
    if (followsRefusal) this.#refusedAt = Infinity;
    return { addresses: this.#addresses, isCurrent: this.#isUsable(false) && (isAnswered || followsRefusal) };
  }

  /** Returns whether a connection would have to wait for a lookup. @param {boolean} canVerify */
  needsLookup(canVerify) {
    return !this.#isUsable(canVerify);
  }

  /** Starts the lookup for a caller that depends on it, even if it may hang and delay the exit of the process. */
  demand() {
    this.#hurry?.();
    this.#running ??= this.#lookUp({ isNeeded: true });
  }

  /** Records that another cluster has answered. A later answer from DNS confirms the next connection. */
  noteRefusal() {
    this.#refusedAt = Math.min(this.#refusedAt, steadyNow());
  }

  /** Finds the addresses before a failover needs them. */
  prefetch() {
    if (steadyNow() - this.#askedAt > PREFETCH_INTERVAL_MS) this.#start();
  }

  /** Returns a text if the last lookup has failed, or if the running one is late. */
  trouble() {
    const isLate = this.#running && steadyNow() - this.#askedAt >= PROMPT_MS;
    return this.#error || isLate ? this.#describe() : undefined;
  }

  #describe() {
    return `the DNS lookup of ${this.#host} ${this.#error ? `failed (${this.#error})` : "is getting no answer"}`;
  }

  /** @param {boolean} canVerify */
  #isUsable(canVerify) {
    return this.#addresses.length > 0 && (canVerify || (!this.#error && steadyNow() - this.#endedAt < RECENT_MS));
  }

  #start() {
    return (this.#running ??= this.#lookUp({ isNeeded: false }));
  }

  /** @param {{ isNeeded: boolean }} options */
  async #lookUp({ isNeeded }) {
    this.#askedAt = steadyNow();
    // These are the hints that `net.connect` uses.
    const hints = process.platform === "win32" ? 0 : dns.ADDRCONFIG;
    try {
      if (!isNeeded) await awaitNameServer(this.#host, new Promise((resolve) => (this.#hurry = resolve)));
      this.#addresses = await new Promise((resolve, reject) => {
        dns.lookup(this.#host, { all: true, hints }, (error, found) => (error ? reject(error) : resolve(found)));
      });
      this.#error = undefined;
    } catch (error) {
      this.#error = /** @type {Error} */ (error).message;
    }
    this.#endedAt = steadyNow();
    this.#running = undefined;
    return true;
  }
}
