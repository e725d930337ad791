// Checks how the client finds and reads contexts.

import assert from "node:assert/strict";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { findSettings } from "../lib/settings.js";
import { temporaryFolder } from "./helpers.js";

test("the cluster is found in the documented order", (t) => {
  const environment = { XDG_CONFIG_HOME: temporaryFolder(t) };
  const folder = join(environment.XDG_CONFIG_HOME, "palisade");
  mkdirSync(folder);
  for (const name of ["selected", "variable", "argument"]) {
    writeFileSync(join(folder, `${name}.json`), JSON.stringify({ endpoints: [`${name}:1`] }));
  }
  const finds = (options, ...expected) => assert.deepEqual(findSettings(options, environment).endpoints, expected);
  finds({}, "127.0.0.1:7170");
  symlinkSync("selected.json", join(folder, "current.json"));
  finds({}, "selected:1");
  assert.equal(findSettings({}, environment).path, join(folder, "selected.json"));
  environment.PALISADE_ENDPOINTS = "a:1, [::1]:2";
  finds({}, "a:1", "[::1]:2");
  environment.PALISADE_CONTEXT = "variable";
  finds({}, "variable:1");
  finds({ context: join(folder, "argument.json") }, "argument:1");
  finds({ endpoints: ["b:1"] }, "b:1");
  environment.PALISADE_TEST_CLUSTER = environment.PALISADE_CONTEXT;
  environment.PALISADE_CONTEXT = "argument";
  finds({ context: "argument", endpoints: ["b:1"] }, "variable:1");
});

test("an invalid context is explained without its token", (t) => {
  const path = join(temporaryFolder(t), "context.json");
  const explains = (text) => (error) => error.message.includes(text) && !inspect(error).includes("SECRET");
  const cases = {
    '{"token": SECRET}': "isn't valid JSON",
    '{"tokn": "SECRET"}': "unknown field",
    '{"token": "SECRET"}': "only sent over TLS",
    '{"token": "SECRET", "token_file": "x"}': "both",
    '{"token": "SECRET", "authority": "ca.crt"}': "PEM",
    '{"key_file": "x"}': "a certificate needs",
    '{"endpoints": []}': "at least one",
    '{"endpoints": ["https://a:1"]}': "host:port",
  };
  for (const [content, expected] of Object.entries(cases)) {
    writeFileSync(path, content);
    assert.throws(() => findSettings({ context: path }), explains(expected));
    assert.throws(() => findSettings({ context: content }), explains("instead of its content"));
  }
});
