// Sends the three calls that belong to one session key: lock, renew and unlock.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { CALL_TIMEOUT_MS, renewPatience } from "./cluster.js";

/** How long a failed call waits for its unlock request. The program may exit right after the error. */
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

  /** Is like `unlock`, but continues in the background if the cluster is slow. If it fails, the session expires. */
  abandon() {
    return Promise.race([this.unlock().catch(() => {}), sleep(CLEANUP_WAIT_MS, undefined, { ref: false })]);
  }

  #call(operation, limits) {
    return this.#cluster.call(operation, { key: this.#key }, { patience: renewPatience(this.#ttl), ...limits });
  }
}
