// @ts-check
// Tells the user what makes a test pass or fail by surprise under a private cluster.

import { appendFileSync } from "node:fs";
import process from "node:process";

/** The SQL of the fence starts its notes with the same words. */
export const START = "palisade: in this test run, ";
/** The IDs of the clusters of `palisade dev -- COMMAND` start like this. */
export const PRIVATE_CLUSTER = "7e577e577e577e57";
/** This limits the memory for the lines that were told already. */
const LINES_MAX = 1_000;

/** @type {Set<string>} */
const told = new Set();

export function isTestRun() {
  return Boolean(process.env.PALISADE_TEST_CLUSTER);
}

/** Test runners hide the output of tests that pass. So `palisade dev` offers a file, which it prints at the end. @param {string} line */
export function tell(line) {
  if (told.has(line) || told.size >= LINES_MAX) return;
  told.add(line);
  try {
    appendFileSync(process.env.PALISADE_TEST_NOTES ?? "", `${line}\n`);
  } catch {
    console.warn(line);
  }
}

/** @param {string} name @param {string} key */
export function tellSkip(name, key) {
  const advice = "if another test did that, give each test its own key";
  if (isTestRun()) tell(`${START}the job ${name} was skipped, because it had already succeeded with the key ${key}; ${advice}`);
}
