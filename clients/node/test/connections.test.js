// Checks connections behind interceptors and host names. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { test } from "node:test";
import { FAKE_DNS, run } from "./helpers.js";
import { startProxy, TOKEN_BASE } from "./proxy.js";

/** Like nock 14, this puts a socket in front of the real one, which it opens only once the request has been written. */
function interceptRequests(http, Duplex) {
  const lateSocket = (open) => {
    let real;
    const write = (chunk, _, done) => {
      real ??= open().on("data", (data) => socket.push(data)).on("error", (error) => socket.destroy(error));
      real.write(chunk);
      done();
    };
    const socket = new Duplex({ read() {}, write }).on("close", () => real?.destroy());
    return socket;
  };
  const { request } = http;
  http.request = (options) => {
    const agent = new http.Agent();
    agent.createConnection = (target) => lateSocket(() => options.agent.createConnection(target));
    return request({ ...options, agent });
  };
}

const INTERCEPT = `import http from "node:http";
  import { Duplex } from "node:stream";
  (${interceptRequests})(http, Duplex);`;

test("calls with TLS pass an interceptor that connects late", async (t) => {
  const program = run(t, `${INTERCEPT} await connect().withLock("intercepted", { timeout: 20_000 }, () => console.log("held"));`);
  await program.prints(/^held$/);
  await program.exitsWith(0);
});

test("an unconfirmed address is verified behind an interceptor", async (t) => {
  const proxy = await startProxy(t);
  const bases = {};
  proxy.intercept = ({ fields, headers }) => void (bases[fields.lock] = headers["palisade-token-base"]);
  const program = run(
    t,
    `${FAKE_DNS} ${INTERCEPT}
    const client = connect({ context: "${proxy.context}", endpoints: ["n1.test:${proxy.port}"] });
    await client.holder("confirmed");
    fakeDns.isSilent = true;
    await client.holder("remembered");`,
  );
  await program.exitsWith(0);
  assert.deepEqual(bases, { confirmed: undefined, remembered: TOKEN_BASE });
});

test("the other nodes are looked up in advance", async (t) => {
  const proxy = await startProxy(t);
  const program = run(
    t,
    `${FAKE_DNS}
    await connect({ context: "${proxy.context}", endpoints: ["${proxy.endpoint}", "n2.test:1"] }).holder("early");
    while (!fakeDns.resolved.has("n2.test")) await new Promise((resolve) => setTimeout(resolve, 10));`,
  );
  await program.exitsWith(0);
});

test("a node is followed although only the resolver reaches DNS", async (t) => {
  const proxy = await startProxy(t);
  const old = net.createServer((socket) => {
    old.close();
    socket.end('HTTP/1.0 200 OK\r\n\r\n{"cluster_id": "old"}');
  });
  await once(old.listen(proxy.port, "127.0.0.2"), "listening");
  const program = run(
    t,
    `${FAKE_DNS}
    Object.assign(fakeDns, { blocksQueries: true, address: "127.0.0.2" });
    const client = connect({ context: "${proxy.context}", endpoints: ["n1.test:${proxy.port}"] });
    console.log(await client.clusterId());
    fakeDns.address = "127.0.0.1";
    console.log(await client.clusterId());`,
  );
  await program.prints(/^old$/);
  await program.prints(/^[0-9a-f]{32}$/);
});
