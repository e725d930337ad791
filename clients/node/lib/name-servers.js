// @ts-check
// Finds out whether a lookup would get an answer, without keeping the process alive.
//
// `dns.lookup` can't be canceled, and even `process.exit` waits for it, which takes 10 s or more if DNS is silent. So a lookup that
// no caller needs starts only after a name server has answered a query of this module. The content of that answer isn't used.

import { CANCELLED, Resolver, TIMEOUT } from "node:dns/promises";
import { readFileSync } from "node:fs";
import { clearTimeout, setTimeout } from "./clock.js";

/** The system's resolver waits this long for a name server by default. */
const SILENCE_MS = 10_000;
/** An open query keeps the process alive, so this is the longest time by which silent name servers delay the exit. */
const QUERY_MS = 1_000;

/**
 * Resolves once a lookup of the host is unlikely to hang, or once `isNeeded` resolves. Rejects if all name servers stay silent.
 * @param {string} host @param {Promise<void>} isNeeded
 */
export async function awaitNameServer(host, isNeeded) {
  if (isInHostsFile(host)) return;
  // A single resolver would wait for one server before it asks the next.
  const resolvers = new Resolver().getServers().map(resolverFor);
  const cancel = () => resolvers.forEach((resolver) => resolver.cancel());
  const timers = [setTimeout(cancel, QUERY_MS).unref()];
  // The pause after the queries lets the process end. Otherwise, the queries of several names could overlap forever.
  const silence = new Promise((_, reject) => {
    timers.push(setTimeout(() => reject(new Error("no name server has answered")), SILENCE_MS).unref());
  });
  try {
    await Promise.race([...resolvers.map((resolver) => answerOf(resolver, host)), isNeeded, silence]);
  } finally {
    timers.forEach(clearTimeout);
    cancel();
  }
}

/** @param {string} server */
function resolverFor(server) {
  const resolver = new Resolver();
  resolver.setServers([server]);
  return resolver;
}

/**
 * Stays pending if the server is silent. After any other failure, such as an unknown name, a lookup ends quickly too.
 * @param {Resolver} resolver @param {string} host
 */
function answerOf(resolver, host) {
  return new Promise((resolve) => {
    resolver.resolve4(host).then(resolve, (error) => {
      if (error.code !== CANCELLED && error.code !== TIMEOUT) resolve(undefined);
    });
  });
}

/** @param {string} host */
function isInHostsFile(host) {
  try {
    return readFileSync("/etc/hosts", "utf8").replace(/#.*/g, "").toLowerCase().split(/\s+/).includes(host.toLowerCase());
  } catch {
    return host === "localhost";
  }
}
