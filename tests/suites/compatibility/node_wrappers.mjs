// Prints the members that `Fence.wrap` replaces in each kind of pool, connection and driver module. Its argument is `index.js`.
//
// A wrapper passes all other members on to the driver. So one that has lost a method still has its name, and no declaration
// changes, but the statements of that method are no longer fenced.

import { EventEmitter } from "node:events";
import process from "node:process";

const { Fence } = await import(process.argv[2]);

function fake(methods, properties) {
  const members = Object.fromEntries(methods.split(" ").map((name) => [name, () => {}]));
  return Object.assign(new EventEmitter(), members, properties);
}

function printReplaced(kind, base, wrapper) {
  const names = [...Object.keys(base), ...Object.keys(EventEmitter.prototype)];
  for (const name of names.filter((name) => wrapper[name] !== base[name])) console.log(`${kind}.${name}`);
}

/** Prints nothing if the release can't wrap this kind yet. */
function probe(kind, fence, base) {
  try {
    const wrapper = fence.wrap(base);
    printReplaced(kind, base, wrapper);
    return wrapper;
  } catch (error) {
    if (error.code !== "BAD_ARGUMENT") throw error;
  }
}

async function probePostgres(fence) {
  const client = () => fake("query connect end getTransactionStatus", { connectionParameters: {}, connection: new EventEmitter() });
  const module = () => ({ Client: class {}, Pool: class {} });
  const lent = Object.assign(client(), { release() {} });
  const pool = fake("query end", { totalCount: 0, options: {}, connect: () => Promise.resolve(lent) });
  probe("pg", fence, { ...module(), native: module() });
  probe("pg.Client", fence, client());
  printReplaced("pg.PoolClient", lent, await probe("pg.Pool", fence, pool).connect());
}

async function probeMysql(fence) {
  const methods = "query execute prepare changeUser reset ping statistics connect release end destroy beginTransaction";
  const lent = fake(methods, { config: {} });
  const pool = fake("query execute releaseConnection end", { config: {}, getConnection: (done) => done(null, lent) });
  probe("mysql", fence, fake("createConnection connect createPool createPoolCluster"));
  probe("mysql.Connection", fence, fake(methods, { config: {} }));
  const wrapper = probe("mysql.Pool", fence, pool);
  printReplaced("mysql.PoolConnection", lent, await new Promise((resolve) => wrapper.getConnection((_, got) => resolve(got))));
}

if (Fence?.prototype.attach) {
  const options = { cluster: "01".repeat(16) };
  await probePostgres(Fence.postgres("orders", options));
  await probeMysql(Fence.mysql("orders", options));
}
