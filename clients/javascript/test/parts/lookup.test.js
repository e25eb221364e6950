// Lookups of host names.

import assert from "node:assert/strict";
import dns from "node:dns";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { test } from "node:test";
import { promisify } from "node:util";
import { Lookup } from "../../src/lookup.cjs";

test("on Windows, a name in the hosts file needs no name server", async (context) => {
  const root = mkdtempSync(join(tmpdir(), "raftmap-windows-"));
  const { platform } = process;
  context.after(() => {
    Object.defineProperty(process, "platform", { value: platform });
    rmSync(root, { recursive: true });
  });
  mkdirSync(join(root, "System32/drivers/etc"), { recursive: true });
  writeFileSync(join(root, "System32/drivers/etc/hosts"), "# Servers\r\n127.0.0.1 server.test\r\n");
  process.env.SystemRoot = root;
  Object.defineProperty(process, "platform", { value: "win32" });
  context.mock.method(dns.promises.Resolver.prototype, "resolve4", () => Promise.reject(Object.assign(new Error("silent"), { code: dns.TIMEOUT })));
  context.mock.method(dns, "lookup", (/** @type {any[]} */ ...given) => given[2](null, "127.0.0.1", 4));
  assert.equal(await promisify(new Lookup().find)("server.test", {}), "127.0.0.1");
});
