// Checks how the wrapper of pools classifies statements.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { classify } from "../lib/fence/statements.js";

const shared = JSON.parse(readFileSync(new URL("../../statements.json", import.meta.url), "utf8"));
const own = [
  { stores: ["mysql"], sql: "SET @a = 1, @b = 2, @c = 3, `autocommit` = 1", kind: "refused" },
  { stores: ["mysql"], sql: "SELECT 1, 2, 3, 4, 5, 6 /*! ; COMMIT */", kind: "refused" },
  { stores: ["mysql"], sql: "SHOW TABLES WHERE f()", kind: "work" },
  { stores: ["mysql"], sql: String.raw`SELECT '\'' AS "\"; COMMIT; -- "'`, kind: "refused" },
  { stores: ["postgres"], sql: "SELECT '\\', E'a'\n'\\''; COMMIT; SELECT 'b'", kind: "refused" },
];

for (const store of ["postgres", "mysql"]) {
  test(`the statements of ${store} have their kinds`, () => {
    const cases = [...shared, ...own].filter(({ stores }) => stores.includes(store));
    assert.ok(cases.length > 50);
    for (const { sql, kind } of cases) assert.equal(classify(store, sql).kind, kind, sql);
  });
}

test("a statement with a value of 20 MB is work", () => {
  assert.equal(classify("mysql", `INSERT INTO t VALUES ('${"a\\\\;".repeat(5_000_000)}')`).kind, "work");
});
