// A call that leaves the function of an update or transaction fails before it sends anything.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, del, outsideTransaction } from "../../src/index.js";
import { until } from "../servers.js";
import { startMock } from "./mock.js";

async function start(context) {
  const mock = await startMock(context, { Commit: { succeeded: true }, WatchPage: ({ after }) => (after === "0" ? { through: "5", reset: true } : undefined) });
  const [client, other] = [0, 1].map(() => new Client(mock.address, { timeoutMs: 60_000 }));
  context.after(() => [client, other].forEach((each) => each.close()));
  return { mock, client, other, map: client.typed("m") };
}

const refusal = (call) => ({ code: "RAFTMAP_TRANSACTION", message: new RegExp(`^${RegExp.escape(call)} .*(tx.*outsideTransaction|outsideTransaction.*tx)`) });
const methodsOf = (object, ...left) => Object.getOwnPropertyNames(Object.getPrototypeOf(object)).filter((name) => !["constructor", ...left].includes(name));

test("each call beside tx fails its transaction, even if nothing awaits it", async (context) => {
  const { mock, client, map } = await start(context);
  const lock = await client.lock("a", { ttlMs: 600_000 });
  const calls = [
    ...methodsOf(map, "stale", "watch", "mirror").map((name) => [`map.${name}`, () => map[name]("a", 1)]),
    ...methodsOf(client, "map", "typed", "watch", "mirror", "members", "close").map((name) => [`client.${name}`, () => client.map("n")[name]("a", "1")]),
    ["map[Symbol.asyncIterator]", () => map[Symbol.asyncIterator]()],
    ["client.transact", () => client.transact((tx) => tx.set(map, "a", 1))],
    ["lock.transact", () => lock.transact([del("a")])],
    ["lock.release", () => lock.release()],
  ];
  mock.requests.length = 0;
  for (const [name, call] of calls) {
    for (const owner of [client, lock]) await assert.rejects(owner.transact(async (tx) => void call(await tx.set(map, "b", 1))), refusal(name));
  }
  assert.deepEqual(mock.requests.filter(({ method }) => method !== "Members"), []);
});

test("so does one in a synchronous function", async (context) => {
  const { mock, client, map } = await start(context);
  await assert.rejects(map.update("a", () => (map.set("b", 1), 2)), refusal("map.set"));
  await assert.rejects(map.transact(["a"], () => void client.get("b")), refusal("client.get"));
  await assert.rejects(map.update("a", () => map.update("b", () => 1)), refusal("update"));
  await assert.rejects(map.update("a", () => outsideTransaction(() => map.update("b", () => 1))), refusal("update"));
  assert.ok(mock.requests.every(({ method }) => ["Members", "Get"].includes(method)));
  const meant = [];
  await map.update("a", () => meant.push(outsideTransaction(() => map.set("c", 1))));
  await Promise.all(meant);
});

test("a function stays inside after outsideTransaction, and within the transaction of another client", async (context) => {
  const { client, other, map } = await start(context);
  await client.transact(async () => {
    await assert.rejects(outsideTransaction(() => client.transact(() => map.has("a"))), refusal("map.has"));
    assert.throws(() => map.get("a"), refusal("map.get"));
    await assert.rejects(other.transact(() => map.delete("a")), refusal("map.delete"));
  });
});

test("a change after a set fails the transaction, unless the object is set again", async (context) => {
  const { mock, client, map } = await start(context);
  const fill = (tx) => {
    const cart = { items: [] };
    tx.set(map, "ann", cart);
    cart.items.push("tea");
    return cart;
  };
  const swap = async (tx) => {
    tx.set(map, "ann", { item: "tea" });
    tx.set(map, "bob", { item: "milk" });
    const [ann, bob] = [await tx.get(map, "ann"), await tx.get(map, "bob")];
    tx.set(map, "ann", bob);
    tx.set(map, "bob", ann);
    bob.item = "bread";
  };
  for (const change of [fill, swap]) await assert.rejects(client.transact(change), { name: "TypeError", message: /after setting it to "ann"/ });
  assert.deepEqual(mock.requests, []);
  await client.transact((tx) => tx.set(map, "ann", fill(tx)));
  assert.equal(atob(mock.requests.at(-1).request.maps[0].then[0].put.value), '{"items":["tea"]}');
});

test("nothing else is refused", async (context) => {
  const { mock, client, other, map } = await start(context);
  let outliving, endFirst, endSecond;
  const second = client.transact(() => new Promise((resolve) => (endSecond = resolve)));
  const first = new Promise((resolve) => (endFirst = resolve));
  const unrelated = until("the second function runs", () => endSecond).then(() => map.update("a", () => 2));
  await client.transact(async (tx) => {
    outliving = first.then(() => map.get("a"));
    await Promise.all([unrelated, tx.get(map, "a"), other.get("a"), other.typed("m").update("a", () => 2)]);
    (await map.mirror()).close();
    const lock = await outsideTransaction(async () => {
      await map.get("a");
      return await client.lock("a", { ttlMs: 1500 });
    });
    await until("the lock is renewed", () => mock.requests.some(({ request }) => request.then?.[0].extend));
    assert.deepEqual(await outsideTransaction(() => lock.release().then(() => map.keys())), ["a"]);
  });
  endFirst();
  await outliving;
  endSecond();
  await second;
});
