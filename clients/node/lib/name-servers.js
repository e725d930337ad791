// @ts-check
// Finds out whether a lookup would get an answer, without keeping the process alive.
//
// `dns.lookup` can't be canceled, and even `process.exit` waits for it, which takes 10 s or more if DNS is silent. So a lookup that
// no caller needs starts only after a name server has answered a query of this module. The content of that answer isn't used.

import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import dgram from "node:dgram";
import dns from "node:dns";
import { readFileSync } from "node:fs";
import net from "node:net";
import { clearTimeout, setTimeout } from "./clock.js";

/** The system's resolver waits this long for a name server by default. */
const SILENCE_MS = 10_000;
/** The header of a recursive query with one question, without its ID. */
const HEADER = Buffer.from("01000001000000000000", "hex");
/** Ends the name, and asks for its IPv4 addresses. */
const TRAILER = Buffer.from("0000010001", "hex");

/**
 * Resolves once a lookup of the host is unlikely to hang, or once `isNeeded` resolves. Rejects if all name servers stay silent.
 * @param {string} host @param {Promise<void>} isNeeded
 */
export async function awaitNameServer(host, isNeeded) {
  if (isInHostsFile(host)) return;
  /** @type {dgram.Socket[]} */
  const sockets = [];
  let timer;
  const silence = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error("no name server has answered")), SILENCE_MS).unref();
  });
  try {
    // After any failure, such as a closed port, the lookup will fail or succeed quickly too.
    await Promise.race([askAll(host, sockets).catch(() => {}), isNeeded, silence]);
  } finally {
    clearTimeout(timer);
    for (const socket of sockets) socket.close();
  }
}

/** Waits for the first answer, and adds its sockets to the list. @param {string} host @param {dgram.Socket[]} sockets */
async function askAll(host, sockets) {
  const labels = host.split(".").filter(Boolean).flatMap((label) => [Buffer.of(label.length), Buffer.from(label)]);
  const query = Buffer.concat([randomBytes(2), HEADER, ...labels, TRAILER]);
  const answers = new dns.Resolver().getServers().map((server) => {
    const { address, port } = splitServer(server);
    const socket = dgram.createSocket(net.isIPv6(address) ? "udp6" : "udp4").unref();
    sockets.push(socket);
    return new Promise((resolve, reject) => {
      socket.on("message", resolve).on("error", reject).on("connect", () => socket.send(query));
      socket.connect(port, address);
    });
  });
  await Promise.any(answers);
}

/** @param {string} server An IP address, optionally with a port. */
function splitServer(server) {
  if (net.isIP(server)) return { address: server, port: 53 };
  const colon = server.lastIndexOf(":");
  return { address: server.slice(0, colon).replace(/^\[|\]$/g, ""), port: Number(server.slice(colon + 1)) };
}

/** @param {string} host */
function isInHostsFile(host) {
  try {
    return readFileSync("/etc/hosts", "utf8").replace(/#.*/g, "").toLowerCase().split(/\s+/).includes(host.toLowerCase());
  } catch {
    return host === "localhost";
  }
}
