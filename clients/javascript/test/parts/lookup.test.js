// Lookups of host names.

import assert from "node:assert/strict";
import dns from "node:dns";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { promisify } from "node:util";
import { Lookups } from "../../src/network/lookup.cjs";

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
  context.mock.method(dns, "lookup", (/** @type {any[]} */ ...given) => given[2](null, [{ address: "127.0.0.1", family: 4 }]));
  assert.equal(await promisify(new Lookups(() => true).find)("server.test", {}), "127.0.0.1");
});

test("an answer serves until a newer one replaces it", async (context) => {
  /** @type {((error: Error | null, found?: object[]) => void)[]} */
  const pending = [];
  const running = setInterval(() => {}, 1000); // as a call keeps the process running
  context.after(() => clearInterval(running));
  context.mock.method(dns.promises.Resolver.prototype, "resolve4", () => Promise.reject(Object.assign(new Error("no"), { code: dns.NOTFOUND })));
  context.mock.method(dns, "lookup", (/** @type {any[]} */ ...given) => pending.push(given[2]));
  const lookups = new Lookups(() => true);
  const find = () => promisify(lookups.find)("kept.test", {});
  const answer = async (/** @type {string | undefined} */ address) => {
    while (pending.length === 0) await setImmediate();
    pending.shift()?.(address ? null : new Error("no name server"), [{ address, family: 4 }]);
    await setImmediate();
  };

  const first = find();
  assert.ok(lookups.isWaitingFor("kept.test"));
  await answer("127.0.0.2");
  assert.equal(await first, "127.0.0.2");
  assert.equal(await find(), "127.0.0.2", "while a lookup runs");
  await answer(undefined);
  assert.equal(await find(), "127.0.0.2", "after it has failed");
  await answer("127.0.0.3");
  assert.equal(await find(), "127.0.0.3");
  await answer(undefined);
});
