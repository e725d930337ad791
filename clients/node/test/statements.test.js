// Checks how the wrapper of pools classifies statements.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { classify } from "../lib/fence/statements.js";

const shared = JSON.parse(readFileSync(new URL("../../statements.json", import.meta.url), "utf8"));

for (const store of ["postgres", "mysql"]) {
  test(`the statements of ${store} have their kinds`, () => {
    const cases = shared.filter(({ stores }) => stores.includes(store));
    assert.ok(cases.length > 50);
    for (const { sql, kind } of cases) assert.equal(classify(store, sql).kind, kind, sql);
  });
}

test("a statement with a value of 20 MB is work", () => {
  assert.equal(classify("mysql", `INSERT INTO t VALUES ('${"a\\\\;".repeat(5_000_000)}')`).kind, "work");
});
