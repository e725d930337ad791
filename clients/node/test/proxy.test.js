// Checks the client with the responses and the limits of a proxy. These tests need a cluster, which ../check starts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../index.js";
import { decode } from "../lib/response.js";
import { until } from "./helpers.js";
import { answer, forward, startProxy } from "./proxy.js";

const direct = connect();

test("a response can follow a 1xx and end with its connection", async (t) => {
  const proxy = await startProxy(t);
  proxy.intercept = async ({ operation, fields, socket }) => {
    socket.write("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n");
    return answer(socket, 200, await forward(operation, fields));
  };
  await proxy.connect().withLock("proxy/1xx", async ({ token }) => assert.equal((await direct.holder("proxy/1xx")).token, token));
});

test("a proxy that switches the protocol doesn't block a call", async (t) => {
  const proxy = await startProxy(t);
  let switches = 0;
  const head = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n";
  proxy.intercept = ({ socket }) => switches++ < 2 && socket.write(head);
  assert.equal(await proxy.connect().holder("proxy/101"), null);
});

test("a response with wrong types is repeated", async (t) => {
  const proxy = await startProxy(t);
  const bodies = [{ granted: 1 }, { granted: [null] }, { granted: [], failed: {} }, { granted: [], addresses: {} }, { lock: 1 }];
  proxy.intercept = ({ socket }) => bodies.length > 0 && answer(socket, 200, bodies.pop());
  await proxy.connect().withLock("proxy/types", () => assert.deepEqual(bodies, []));
});

test("a request whose response is cut off may have arrived", () => {
  assert.ok(decode("node", 200, '{"granted": [{"num').mayHaveArrived);
  assert.ok(!decode("node", 200, "<html>sign in</html>").mayHaveArrived);
});

test("releases that are too large for a proxy are split", async (t) => {
  const proxy = await startProxy(t);
  const client = proxy.connect();
  const names = Array.from({ length: 20 }, (_, number) => `proxy/large/${number}`);
  const locks = await Promise.all(names.map((name) => client.lock(name)));
  proxy.intercept = ({ fields, socket }) => fields.release?.length > 3 && answer(socket, 413, "<html>too large</html>");
  await Promise.all(locks.map((lock) => lock.unlock()));
  for (const name of names) assert.equal(await direct.holder(name), null);
});

test("other requests pass a release that keeps failing", async (t) => {
  const proxy = await startProxy(t);
  const client = proxy.connect();
  await client.withLock("proxy/other", async () => {
    const stuck = await client.lock("proxy/stuck");
    const isStuck = ({ token }) => token === stuck.token;
    proxy.intercept = ({ fields, socket }) => fields.release?.some(isStuck) && answer(socket, 400, { title: "BAD_ARGUMENT" });
    await assert.rejects(stuck.unlock(), { code: "BAD_ARGUMENT" });
    for (let count = 0; count < 10; count++) await client.withLock("proxy/passes", () => {});
    proxy.intercept = () => false;
    await until(async () => await direct.holder("proxy/stuck") === null);
  });
});

test("a request that is far too large fails alone", async () => {
  const huge = direct.lock("proxy/huge", { metadata: "x".repeat(8 << 20) });
  await Promise.all([assert.rejects(huge, { code: "TOO_LARGE" }), direct.withLock("proxy/small", () => {})]);
});

test("a holder call that waits for its turn can be aborted", async (t) => {
  const proxy = await startProxy(t);
  const client = proxy.connect();
  proxy.intercept = () => true;
  const earlier = new AbortController();
  const calls = Promise.allSettled([1, 2].map(() => client.holder("proxy/turn", { signal: earlier.signal })));
  await assert.rejects(client.holder("proxy/turn", { signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
  earlier.abort();
  assert.deepEqual((await calls).map(({ reason }) => reason.name), ["AbortError", "AbortError"]);
});
