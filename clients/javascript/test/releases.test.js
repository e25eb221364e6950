// The program of the latest release's manual goes on working. `check` puts it beside this file, with what it printed.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import process from "node:process";
import { test } from "node:test";
import { promisify } from "node:util";
import { Cluster } from "./servers.js";

test("the released manual prints the same", async (t) => {
  const cluster = await Cluster.start(t, { size: 1 });
  const env = { ...process.env, ...cluster.environment, RAFTMAP_TIMEOUT_MS: "60000" };
  const options = { cwd: import.meta.dirname, env, timeout: 120_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ["released.mjs"], options);
  assert.equal(stdout, await readFile(new URL("released.txt", import.meta.url), "utf8"));
});
