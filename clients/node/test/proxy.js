// A proxy in front of the test cluster. It can answer chosen requests itself, with any bytes.

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { connect } from "../index.js";
import { post, temporaryFolder } from "./helpers.js";

export const TOKEN_BASE = "1000";

/**
 * Returns the proxy. Its `intercept` gets `{ operation, fields, headers, socket }` for each request. If it returns true, the proxy
 * doesn't pass the request on.
 */
export async function startProxy(t) {
  const proxy = { sockets: new Set(), intercept: () => false };
  const server = http.createServer(async (request, response) => {
    const operation = request.url.split("/").at(-1);
    const fields = JSON.parse(await text(request).catch(() => "null"));
    if (!fields || await proxy.intercept({ operation, fields, headers: request.headers, socket: request.socket })) return;
    response.setHeader("Palisade-Token-Base", TOKEN_BASE);
    response.end(await forward(operation, fields, response));
  });
  // Only the client may close an idle connection.
  server.keepAliveTimeout = 0;
  server.on("connection", (socket) => proxy.sockets.add(socket.on("close", () => proxy.sockets.delete(socket))));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  proxy.context = join(temporaryFolder(t), "proxy.json");
  proxy.server = server;
  proxy.port = server.address().port;
  proxy.endpoint = `127.0.0.1:${proxy.port}`;
  writeFileSync(proxy.context, JSON.stringify({ endpoints: [proxy.endpoint] }));
  proxy.connect = (options) => connect({ context: proxy.context, ...options });
  proxy.answerOnce = (status, body) => {
    proxy.intercept = ({ socket }) => {
      proxy.intercept = () => false;
      return answer(socket, status, body);
    };
  };
  return proxy;
}

/** Sends a response that has no length, and so ends with its connection. */
export function answer(socket, status, body) {
  socket.end(`HTTP/1.0 ${status} Status\r\n\r\n${typeof body === "string" ? body : JSON.stringify(body)}`);
  return true;
}

/** Returns the body of the cluster's response, without the addresses that would let the client avoid the proxy. */
export async function forward(operation, fields, response = {}) {
  const { body, error, status = 503 } = await post(operation, fields);
  response.statusCode = body ? 200 : status;
  return JSON.stringify(body ? { ...body, addresses: undefined } : { title: error.code, detail: error.detail });
}
