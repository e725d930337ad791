// Makes a program fail if it logs an error, because a pool or a callback can log one and go on. Import this module first.

import process from "node:process";
import { format } from "node:util";

let hasLogged = false;

function note(...values) {
  hasLogged = true;
  process.stderr.write(`LOGGED ERROR: ${format(...values)}\n`);
}

// Node.js prints its own warnings and those of `process.emitWarning` with this function too.
console.error = note;
const { warn } = console;
// The client also uses `warn` for advice, such as "DDL is not fenced".
console.warn = (...values) => (/could not/.test(format(...values)) ? note : warn)(...values);
process.on("uncaughtExceptionMonitor", (error) => note(error));
process.on("exit", (code) => {
  if (hasLogged && !code) process.exitCode = 1;
});
