// Replaces DNS in a test program. Like the real `dns.lookup`, a lookup without an answer keeps the process alive.

import dgram from "node:dgram";
import dns from "node:dns";
import { once } from "node:events";

/** Every name leads to `address`. `isSilent` stops all answers, and `blocksQueries` only those to the client's own queries. */
export const fakeDns = { address: "127.0.0.1", isSilent: false, blocksQueries: false, resolved: new Set() };

const server = dgram.createSocket("udp4").unref();
server.on("message", (query, { address, port }) => {
  // This bit turns the query into a response without addresses.
  query[2] |= 0x80;
  if (!fakeDns.isSilent && !fakeDns.blocksQueries) server.send(query, port, address);
});
await once(server.bind(0, "127.0.0.1"), "listening");
dns.promises.Resolver.prototype.getServers = () => [`127.0.0.1:${server.address().port}`];

const { lookup } = dns;
dns.lookup = (host, options, done) => {
  if (!host.endsWith(".test")) return lookup(host, options, done);
  if (fakeDns.isSilent) return setTimeout(done, 10_000, new Error("EAI_AGAIN"));
  fakeDns.resolved.add(host);
  setImmediate(done, null, [{ address: fakeDns.address, family: 4 }]);
};
