// Clients for other maps of the same cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, absent, put } from "../../src/index.js";
import { until } from "../servers.js";
import { startMock } from "./mock.js";

const METHODS = ["Delete", "DropMap", "Get", "Put", "Read", "Scan", "Txn", "WatchPage"];

/** Makes each kind of call. @param {Client} client */
async function use(client) {
  await client.get("a");
  await client.put("a", "1");
  await client.exchange("a", "1");
  await client.pop("a");
  await client.compareAndSwap("a", 5, "1");
  await client.transact([absent("a")], [put("a", "1")], [], { waitMs: 1000 });
  const lock = await client.lock("a");
  await lock.transact([put("b", "1")]);
  await lock.release();
  await client.members();
  assert.deepEqual(await client.clear(), { revision: 5n, hadKeys: true });
  assert.deepEqual(await client.maps(), ["", "carts"]);
  assert.equal((await client.scan("a")).length, 1);
  for await (const { valueText } of client.scan("a")) assert.equal(valueText, "1");
  for await (const { reset } of client.watch("a")) {
    assert.equal(reset, true);
    break;
  }
}

for (const name of ["carts", "", "Wägen/1"]) {
  test(`each request names its map: "${name}"`, async (context) => {
    const mock = await startMock(context);
    const client = new Client(mock.address, { timeoutMs: 60_000 });
    await use(client.map("other").map(name));
    const named = (/** @type {boolean} */ isOfMap) => {
      const found = mock.requests.filter(({ method }) => METHODS.includes(method) === isOfMap);
      return [...new Set(found.map(({ method, request }) => `${method} ${request.map ?? ""}`))].sort();
    };
    assert.deepEqual(named(true), METHODS.map((method) => `${method} ${name}`));
    assert.deepEqual(named(false), ["Maps ", "Members ", "OpenSession "], "these belong to the cluster");
    client.close();
  });
}

test("the environment names the map, unless an option does", async (context) => {
  const mock = await startMock(context);
  const before = process.env;
  context.after(() => (process.env = before));
  for (const [RAFTMAP_MAP, options] of [["carts"], [""], ["carts", { map: "" }], ["carts", { map: "orders" }]]) {
    process.env = { RAFTMAP_ENDPOINTS: mock.address, RAFTMAP_INSECURE: "true", RAFTMAP_TIMEOUT_MS: "60000", RAFTMAP_MAP };
    const client = Client.fromEnvironment(options);
    await client.get("a");
    await client.map("").delete("a");
    client.close();
    await assert.rejects(client.map("").get("a"), /closed/);
  }
  const named = (/** @type {string} */ name) => mock.requests.filter(({ method }) => method === name).map(({ request }) => request.map ?? "");
  assert.deepEqual([named("Get"), named("Delete")], [["carts", "", "", "orders"], ["", "", "", ""]]);
  await until("the connections are closed", () => mock.open === 0);
});

test("maps share connections and sessions, but not their end", async (context) => {
  const mock = await startMock(context, { WatchPage: ({ after }) => (after === "0" ? { through: "5", reset: true } : undefined) });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  const carts = client.map("carts");
  await client.put("a", "1");
  await carts.put("a", "1");
  const watch = carts.watch("a");
  await watch.next();
  const rest = watch.next();
  carts.close();
  assert.equal((await rest).done, true);
  await assert.rejects(carts.get("a"), /closed/);
  await client.put("a", "1");
  const sequences = mock.requests.filter(({ method }) => method === "Put").map(({ request }) => request.session.sequence);
  assert.deepEqual([mock.accepted, sequences], [1, ["1", "2", "3"]]);
  const other = client.map("carts");
  client.close();
  await assert.rejects(other.get("a"), /closed/);
});
