// @ts-check
// Lets any number of calls share one abort signal. Node.js warns about a leak if a signal has more than ten listeners.

/** @type {WeakMap<AbortSignal, { callbacks: Set<() => void>, listener: () => void }>} */
const watched = new WeakMap();

/**
 * Calls `callback` when the signal is aborted, if there is a signal. Returns a function that cancels this.
 * @param {AbortSignal | null | undefined} signal @param {() => void} callback @returns {() => void}
 */
export function onAbort(signal, callback) {
  if (!signal) return () => {};
  const { callbacks, listener } = watched.get(signal) ?? watch(signal);
  callbacks.add(callback);
  return () => {
    if (!callbacks.delete(callback) || callbacks.size > 0) return;
    signal.removeEventListener("abort", listener);
    watched.delete(signal);
  };
}

/** @param {AbortSignal} signal */
function watch(signal) {
  /** @type {Set<() => void>} */
  const callbacks = new Set();
  const entry = { callbacks, listener: () => callbacks.forEach((callback) => callback()) };
  signal.addEventListener("abort", entry.listener);
  watched.set(signal, entry);
  return entry;
}
