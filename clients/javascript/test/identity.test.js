// A client stays with its cluster.

import assert from "node:assert/strict";
import { cp, rename } from "node:fs/promises";
import { test } from "node:test";
import { Client, NotApplied } from "raftmap";
import { Cluster, until } from "./servers.js";

const ONE = { size: 1, insecure: true };
const timeoutMs = 60_000;
const OTHER_CLUSTER = { name: "NotApplied", code: "NODE_UNFIT", message: /belong to another cluster, and this client stays with its own.*restart the program/ };

function connect(context, addresses) {
  const client = new Client(addresses, { timeoutMs });
  context.after(() => client.close());
  return client;
}

test("a learned address that leads to another cluster is not used", async (context) => {
  const near = await Cluster.start(context, ONE);
  const far = await Cluster.start(context, { ...ONE, members: near.addresses });
  const client = connect(context, far.addresses);
  for (let n = 0; n < 20; n += 1) await client.put(`key ${n}`, "far");
  await far.kill(1);
  await assert.rejects(client.get("key 0", { timeoutMs: 500 }), NotApplied);
  assert.equal((await near.command("count")).trim(), "0");
});

for (const kind of ["new", "restored"]) {
  test(`while a ${kind} cluster responds, calls fail and say why, until the client's own returns`, async (context) => {
    const cluster = await Cluster.start(context, ONE);
    const client = connect(context, cluster.addresses);
    const map = client.typed("m");
    await map.set("a", 1);
    const [mirror, watch] = [await map.mirror({}, { timeoutMs: 2000 }), map.watch({}, { timeoutMs: 2000 })];
    await watch.next();
    await cluster.kill(1);
    await cp(cluster.file("data-1"), cluster.file("copy"), { recursive: true });
    await rename(cluster.file("data-1"), cluster.file("own"));
    await rename(cluster.file("copy"), cluster.file("data-1"));
    await cluster.replace(kind);

    await until("the mirror is refused", () => (assert.throws(() => mirror.get("a"), OTHER_CLUSTER), true));
    const soon = { timeoutMs: 1000 };
    await Promise.all([
      map.set("b", 1, soon), map.get("a", soon), map.stale().get("a", soon), map.keys(soon).then(), map.size(soon), map.update("b", () => 1, soon),
      client.transact((tx) => tx.get(map, "a"), soon), client.lock("lock", soon), watch.next(),
    ].map((call) => assert.rejects(call, OTHER_CLUSTER)));
    assert.equal((await cluster.command("count", "--map", "m")).trim(), kind === "new" ? "0" : "1");

    await cluster.kill(1);
    await rename(cluster.file("data-1"), cluster.file("other"));
    await rename(cluster.file("own"), cluster.file("data-1"));
    await cluster.revive(1);
    assert.equal(await map.update("a", (count) => count + 1), 2);
    await until("the mirror has continued", () => mirror.get("a") === 2);
    await until("the watch has continued", async () => (await watch.next()).value.changes.some(({ value }) => value === 2));
  });
}

test("an endpoint that leads to a new cluster fails no call while the client's own works", async (context) => {
  const own = await Cluster.start(context, { insecure: true });
  const client = connect(context, own.addresses);
  await client.put("key", "own");
  await own.kill(1);
  await Cluster.start(context, { ...ONE, listen: [own.addresses[0]] });
  for (let n = 0; n < 20; n += 1) assert.equal((await client.get("key", { stale: n % 2 === 0, minRevision: await client.put("n", "") })).valueText, "own");
  await own.kill(2);
  await assert.rejects(client.get("key", { timeoutMs: 1000 }), NotApplied);
});
