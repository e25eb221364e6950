// The examples of the manual run. `check` puts it beside this file.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFile, symlink } from "node:fs/promises";
import process from "node:process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Cluster } from "./servers.js";

const folder = fileURLToPath(new URL(".", import.meta.url));
const page = await readFile(new URL("javascript.md", import.meta.url), "utf8");

/** One program. Each example has a scope of its own, within that of the first one, which creates the client. */
function programOf(examples) {
  const [first, ...others] = examples.map((code) => code.replace(/^import (.*) from (".*");/gm, "const $1 = await import($2);"));
  return [first, ...others.map((code) => `{\n${code}}\n`)].join("");
}

test("the examples of the manual run", async (context) => {
  const cluster = await Cluster.start(context, { size: 1 });
  await symlink(cluster.certs, new URL("certs", import.meta.url));
  const examples = [...page.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code);
  const env = { ...process.env, ...cluster.environment, RAFTMAP_TIMEOUT_MS: "60000", RAFTMAP_MAP: "", FORCE_COLOR: "0" };
  const options = ["--input-type=module", "--eval", programOf(examples)];
  const { stdout } = await promisify(execFile)(process.execPath, options, { cwd: folder, env, timeout: 120_000 });
  // What they print is in their comments.
  const expected = [...examples.join("").matchAll(/console\.log\(.*\); \/\/ (.*)/g)].map(([, line]) => line);
  assert.notEqual(expected.length, 0);
  assert.deepEqual(stdout.trimEnd().split("\n"), expected);
});
