// Sends the three calls of docs/use/http.md: lock, renew and unlock. Each hold has its own session, identified by a random key.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { CALL_TIMEOUT_MS, renewHedgeDelay } from "./cluster.js";

/**
 * How long a failed lock call waits for the unlock request that takes it out of the queue. Without this wait, the program might
 * exit on the error before that request is sent.
 */
const CLEANUP_WAIT_MS = 500;

export class Session {
  #key = randomBytes(16).toString("hex");
  #cluster;
  #ttl;

  constructor(cluster, ttl) {
    this.#cluster = cluster;
    this.#ttl = ttl;
  }

  lock(request, limits) {
    return this.#cluster.call("lock", { ...request, key: this.#key, ttl_ms: this.#ttl }, limits);
  }

  renew(signal, onFailure) {
    return this.#call("renew", { signal, onFailure, outlastsOutages: true });
  }

  /** Ends the session, and with it the hold or the wait. */
  unlock() {
    return this.#call("unlock", { timeout: CALL_TIMEOUT_MS });
  }

  /**
   * Unlocks after a failed lock call, whose request may still be queued or even granted. Returns after at most CLEANUP_WAIT_MS,
   * and the release then continues in the background. If it fails, the session expires.
   */
  abandon() {
    return Promise.race([this.unlock().catch(() => {}), sleep(CLEANUP_WAIT_MS, undefined, { ref: false })]);
  }

  #call(operation, limits) {
    return this.#cluster.call(operation, { key: this.#key }, { hedgeDelay: renewHedgeDelay(this.#ttl), ...limits });
  }
}
