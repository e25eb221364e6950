// Today's client works with a released server. `.ci/upgrade` runs this with each release as RAFTMAP_BIN.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { Client } from "../../src/index.js";
import { Cluster } from "../servers.js";

const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const clients = Array.from({ length: 4 }, () => new Client(cluster.addresses, { timeoutMs: 60_000 }));
after(() => clients.forEach((client) => client.close()));
const [client] = clients;
// The first releases have only the default map.
const map = client.typed("");

test("loops and size work", async () => {
  const keys = Array.from({ length: 3000 }, (_, at) => `${10_000 + at}`);
  await client.putMany(keys.map((key) => ({ key, value: JSON.stringify(key.repeat(50)) })));
  for (const reverse of [false, true]) {
    const seen = [];
    for await (const [key] of map.entries({ reverse, resume: true })) seen.push(key);
    assert.deepEqual(seen, reverse ? keys.toReversed() : keys);
  }
  assert.equal(await map.size(), keys.length);
});

test("updates of several clients lose nothing", async () => {
  await Promise.all(clients.map(async (each) => {
    for (let round = 0; round < 10; round += 1) await Promise.all([1, 2].map(() => each.typed("").update("count", (count = 0) => count + 1)));
  }));
  assert.deepEqual([await map.setIfAbsent("count", 0), await map.getMany(["count", "none"])], [false, [80, undefined]]);
});

const version = execFileSync(process.env.RAFTMAP_BIN, ["--version"], { encoding: "utf8" });

test("transactions work from 0.4.0 on, and otherwise say that they need newer servers", async () => {
  const transact = () => client.transact(async (tx) => tx.set(map, "a", (await tx.get(map, "a")) ?? 1));
  if (!/ 0\.[1-3]\./.test(version)) {
    await transact();
    assert.equal(await map.get("a"), 1);
    return;
  }
  const error = { name: "NotApplied", isFinal: true, code: "UNSUPPORTED" };
  const reason = "transactions over several maps need newer servers: upgrade all servers of the cluster";
  await assert.rejects(transact(), { ...error, reason });
  await assert.rejects(map.ttlMs("count"), { ...error, reason: /needs newer servers/ });
});

test("ranges in transactions work from 0.5.0 on, and otherwise fail even if the function catches the error", async () => {
  if (!/ 0\.[1-4]\./.test(version)) {
    assert.deepEqual(await client.transact((tx) => tx.keys(map, { limit: 1 })), ["10000"]);
    return;
  }
  const error = { name: "NotApplied", isFinal: true, code: "UNSUPPORTED", reason: /^ranges in transactions need newer servers/ };
  for (const read of [(tx) => tx.keys(map, { limit: 1 }), (tx) => tx.size(map), (tx) => tx.deleteRange(map, { prefix: "1000" })]) {
    await assert.rejects(client.transact(read), error);
    await assert.rejects(client.transact((tx) => read(tx).catch(() => {}).then(() => tx.set(map, "beside", 1))), error);
  }
  assert.equal(await map.has("beside"), false);
});
