// Copies of entries in memory.

import assert from "node:assert/strict";
import os from "node:os";
import process from "node:process";
import { test } from "node:test";
import { Client } from "../../src/index.js";
import { until } from "../servers.js";
import { Refusal, startMock } from "./mock.js";

const entry = (/** @type {string} */ key, /** @type {string} */ value) => ({ key: btoa(key), value: btoa(value), revision: "5" });
const put = (/** @type {string} */ key, /** @type {string} */ value, revision = "5") => ({ cause: "PUT", revision, entry: entry(key, value) });

test("a mirror follows every change, and keeps what it has while no server answers", async (context) => {
  const pages = new Map([
    ["0", { through: "5", reset: true, changes: [put("c/b", "2"), put("c/a", "1")] }],
    ["5", { through: "7", changes: [put("c/a", "3", "6"), { cause: "DELETED", revision: "7", entry: { key: btoa("c/b") } }] }],
  ]);
  const mock = await startMock(context, { WatchPage: ({ after }) => pages.get(after) });
  const client = new Client(mock.address, { timeoutMs: 1000, attemptTimeoutMs: 300 });
  const mirror = await client.map("carts").mirror("c/");
  assert.equal(await mirror.changed(), 7n);
  assert.deepEqual(mirror.entries().map(({ keyText, valueText }) => [keyText, valueText]), [["c/a", "3"]]);
  assert.deepEqual([mirror.get("c/a")?.valueText, mirror.get("c/b"), mirror.revision], ["3", undefined, 7n]);
  mock.close();
  await assert.rejects(mirror.changed(), { name: "NotApplied", isFinal: false });
  assert.equal(mirror.get("c/a")?.valueText, "3");
  assert.ok(mirror.ageMs > 500);
  mirror.close();
  assert.equal(await mirror.changed(), undefined);
  client.close();
  await assert.rejects(client.mirror("c/"), /closed/);
});

test("reads fail while the servers refuse the mirror, which warns once and continues", async (context) => {
  let page = { through: "5", reset: true, changes: [put("a", "1")] };
  const mock = await startMock(context, { delayMs: 10, WatchPage: () => page });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  const { mock: warnings } = context.mock.method(process, "emitWarning", () => {});
  const mirror = await client.typed("m").mirror();
  page = new Refusal("DENIED");
  let errors = 0;
  await until("the mirror was refused twice", () => mirror.changed().then(() => false, ({ code }) => code === "DENIED" && ++errors === 2));
  for (const read of [() => mirror.get("a"), () => mirror.has("a"), () => mirror.keys(), () => [...mirror]]) assert.throws(read, { code: "DENIED" });
  page = { through: "5" };
  await until("the mirror is current without a change", () => mirror.get("a") === 1);
  page = { through: "6", changes: [put("a", "2")] };
  await until("the mirror has the change", () => mirror.get("a") === 2);
  assert.equal(warnings.callCount(), 1);
});

test("an entry expires by the cluster's time while no server responds, although an idle cluster sends an old one", async (context) => {
  const MINUTE = 60_000;
  const expiring = (key, minutes) => ({ cause: "PUT", revision: "5", entry: { ...entry(key, "1"), expiresAtMs: `${minutes * MINUTE}` } });
  const pages = new Map([["0", { through: "5", reset: true, clusterTimeMs: `${MINUTE}`, changes: [expiring("a", 60), expiring("b", 90), put("c", "1")] }]]);
  const mock = await startMock(context, { WatchPage: ({ after }) => pages.get(after), Time: { clusterTimeMs: `${50 * MINUTE}` } });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  const mirror = await client.typed("m").mirror();
  assert.deepEqual(mirror.keys(), ["a", "b", "c"]);
  const { uptime } = os;
  context.mock.method(os, "uptime", () => uptime() + 20 * MINUTE / 1000);
  assert.deepEqual([mirror.keys(), mirror.has("a"), mirror.has("b")], [["b", "c"], false, true]);
});
