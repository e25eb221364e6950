// What the clients of all languages have in common.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Client } from "../../src/index.js";

const read = (/** @type {string} */ path) => readFileSync(new URL(`../../../../${path}`, import.meta.url), "utf8");

test("the calls have the same names as in Python", () => {
  const [, python] = read("clients/python/src/raftmap/_client.py").split(/^class /m);
  const camelCase = (/** @type {string} */ name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const theirs = [...python.matchAll(/^ {4}def ([a-z]\w*)[[(]/gm)].map(([, name]) => camelCase(name));
  const own = Object.getOwnPropertyNames(Client.prototype).filter((name) => name !== "constructor");
  assert.deepEqual(new Set(own), new Set(theirs));
});

test("the page of each language has the same topics in the same order", () => {
  const topics = ["Typed maps", "Updates", "Transactions", "Expiry", "Errors", "Watches", "Locks and elections", "Calls on bytes", "Connections"];
  for (const page of ["docs/python.md", "docs/javascript.md"]) {
    const headings = [...read(page).matchAll(/^#+ (.*)/gm)].map(([, heading]) => heading);
    assert.deepEqual(headings.filter((heading) => topics.includes(heading)), topics, page);
  }
});
