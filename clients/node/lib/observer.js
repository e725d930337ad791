// @ts-check
// Implements the iterator of `client.observe`. It keeps the latest holder that holder-poll.js has found until the caller asks.

import { clearInterval, setInterval } from "./clock.js";
import { onAbort } from "./signals.js";

/** @import { Holder } from "../index.d.ts" */
/** @import { HolderPoll } from "./holder-poll.js" */

const KEEP_ALIVE_MS = 86_400_000;

/** Ends the observers whose iterators the program has dropped. @type {FinalizationRegistry<Observer>} */
const dropped = new FinalizationRegistry((observer) => observer.end());

/** @param {HolderPoll} poll @param {string} name @param {AbortSignal | undefined} signal */
export function observe(poll, name, signal) {
  const observer = new Observer(poll, name);
  const holders = observer.report(signal);
  dropped.register(holders, observer);
  const finish = holders.return.bind(holders);
  // A generator would handle `return` only after a pending `next`, which lasts until the holder changes.
  holders.return = (value) => {
    observer.end();
    return finish(value);
  };
  return holders;
}

export class Observer {
  /** The version of the latest state. It is undefined until the first response. @type {string | undefined} */
  version;
  #poll;
  /** @type {Holder | null | undefined} */
  #latest;
  /** Is set once the observer has ended, and has `error` if the iterator must throw. @type {{ error?: unknown } | undefined} */
  #outcome;
  /** Only set while the caller is waiting for a holder. @type {((value: void) => void) | undefined} */
  #wake;
  #stopListening = () => {};

  /** @param {HolderPoll} poll @param {string} name */
  constructor(poll, name) {
    this.#poll = poll;
    this.name = name;
  }

  get isAwaited() {
    return this.#wake !== undefined;
  }

  /** @param {AbortSignal | undefined} signal @returns {AsyncGenerator<Holder | null, void>} */
  async *report(signal) {
    if (signal?.aborted) throw signal.reason;
    this.#stopListening = onAbort(signal, () => this.end({ error: signal?.reason }));
    this.#poll.add(this);
    try {
      for (let reported; !this.#outcome;) {
        const latest = JSON.stringify(this.#latest);
        if (latest === reported) {
          await this.#awaitChange();
        } else {
          reported = latest;
          yield JSON.parse(latest);
        }
      }
      if ("error" in this.#outcome) throw this.#outcome.error;
    } finally {
      this.end();
    }
  }

  /** @param {string} version @param {Holder | null | undefined} holder */
  update(version, holder) {
    this.version = version;
    this.#latest = holder ? { token: holder.token, client: holder.client, metadata: holder.metadata } : null;
    this.#wake?.();
  }

  /** @param {{ error?: unknown }} outcome */
  end(outcome = {}) {
    this.#outcome ??= outcome;
    this.#stopListening();
    this.#poll.remove(this);
    this.#wake?.();
  }

  /** The poll doesn't keep the process alive, because a program can drop an iterator without ending it. */
  async #awaitChange() {
    const keepAlive = setInterval(() => {}, KEEP_ALIVE_MS);
    await new Promise((resolve) => (this.#wake = resolve));
    this.#wake = undefined;
    clearInterval(keepAlive);
  }
}
