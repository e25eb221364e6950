// The time limits of a temporary server, which are too long for a test through `testServer`.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { ServerProcess } from "../../src/testing/process.cjs";

test("a program that hangs is killed, also under fake timers", async (context) => {
  const folder = mkdtempSync(join(tmpdir(), "raftmap-hangs-"));
  context.after(() => rmSync(folder, { recursive: true }));
  context.mock.timers.enable();
  const program = { path: join(folder, "raftmap"), origin: "this test" };
  const write = (/** @type {string} */ script) => writeFileSync(program.path, `#!/bin/sh\n${script}\nexec sleep 600\n`, { mode: 0o755 });

  write("");
  await assert.rejects(new ServerProcess(program).ready(50), /was not ready within 0.05 s/);
  write(`echo '{"endpoint": "a", "redis": "b", "etcd": "c"}'`);
  const server = new ServerProcess(program);
  await server.ready();
  await assert.rejects(server.stop(50), /did not stop within 0.05 s, and was killed/);
});
