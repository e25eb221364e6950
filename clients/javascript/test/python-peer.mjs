// For test_languages.py of the Python client: checks the typed map that Python has written, and writes the same entries to another one.

import assert from "node:assert/strict";
import { Client } from "../src/index.js";

const ENTRIES = [
  [-(2n ** 63n), null],
  [-10n, true],
  [-9n, -1.5],
  [0n, Number.MAX_SAFE_INTEGER],
  [9n, 1e20],
  [10n, 'grüße "x"\n🍎'],
  [2n ** 64n - 1n, { name: "apples", tags: ["red", 1] }],
];

const client = Client.fromEnvironment();
assert.deepEqual(await client.typed("from-python", { keys: "bigint" }).entries(), ENTRIES);
const ours = client.typed("from-javascript", { keys: "bigint" });
for (const [key, value] of ENTRIES) await ours.set(key, value);
client.close();
