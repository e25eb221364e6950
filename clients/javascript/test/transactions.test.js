// `client.transact` with a function: transactions over several maps.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, DecodeError, readCertificates } from "raftmap";
import { Cluster, until, whileBusy } from "./servers.js";

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const [client, other] = [connect({ after }), connect({ after })];
const [carts, stock, orders] = ["carts", "stock", "orders"].map((name) => client.typed(name));

const times = (length, call) => Array.from({ length }, (_, at) => call(at));

function connect(context, addresses = cluster.addresses, options = {}) {
  const connected = new Client(addresses, { timeoutMs, ...options });
  context.after(() => connected.close());
  return connected;
}

test("a transaction reads as it goes, sees its own writes, and writes all maps at one revision", async () => {
  await Promise.all([carts.set("ann", { item: "tea" }), stock.set("tea", { count: 3 })]);
  const seen = await client.transact(async (tx) => {
    const { item } = await tx.get(carts, "ann");
    (await tx.get(stock, item)).count -= 1;
    const order = { item };
    tx.set(orders, "1", order);
    tx.delete(carts, "ann");
    return [await tx.getMany(orders, ["1", "2", ""]), await tx.has(carts, "ann"), await tx.get(client.typed("stock"), item)];
  });
  assert.deepEqual(seen, [[{ item: "tea" }, undefined, undefined], false, { count: 2 }]);
  const [left, order] = [await client.map("stock").get("tea"), await client.map("orders").get("1")];
  assert.deepEqual([left.valueText, left.revision, await carts.has("ann")], ['{"count":2}', order.revision, false]);
});

test("a function that throws writes nothing, and one that only reads sends no write", async () => {
  const revision = await client.put("before", "1");
  const own = new Error("sold out");
  await assert.rejects(client.transact((tx) => tx.set(stock, "thrown", 1) ?? Promise.reject(own)), own);
  assert.equal(await client.transact((tx) => tx.get(stock, "thrown")), undefined);
  assert.equal(await client.put("before", "2"), revision + 1n);
});

test("a key that was read keeps its expiry and its unknown fields, and one that was not is replaced", async () => {
  const [newer, older] = [client.typed("kept"), client.typed("kept", { parse: ({ n }) => ({ n: n ?? assert.fail("no n") }) })];
  const keys = ["read", "in place", "unread", "deleted", "renewed", "expired"];
  for (const key of keys) await newer.set(key, { n: 1, x: 0 }, { ttlMs: 3_600_000 });
  await newer.set("broken", {});
  await client.transact(async (tx) => {
    const [, inPlace] = await tx.getMany(older, ["read", "in place", "deleted", "renewed"]);
    await assert.rejects(tx.get(older, "broken"), DecodeError);
    inPlace.n = 2;
    tx.delete(older, "deleted");
    for (const key of ["read", "unread", "deleted", "broken"]) tx.set(older, key, { n: 2 });
    tx.set(older, "renewed", { n: 1 }, { ttlMs: 7_200_000 });
    assert.deepEqual([await tx.expire(older, "expired", Infinity), await tx.expire(older, "none", 5)], [true, false]);
  });
  const hours = await Promise.all(keys.map(async (key) => Math.round(await newer.ttlMs(key) / 3_600_000)));
  assert.deepEqual(hours, [1, 1, Infinity, Infinity, 2, Infinity]);
  assert.deepEqual(await newer.getMany([...keys, "broken"]), [{ n: 2, x: 0 }, { n: 2, x: 0 }, { n: 2 }, { n: 2 }, { n: 1, x: 0 }, { n: 1, x: 0 }, { n: 2 }]);
});

test("a forgotten await loses no write silently, and causes no unhandled rejection", async () => {
  const map = client.typed("forgotten");
  await map.set("a", 1);
  let old, kept;
  await client.transact((tx) => {
    kept = tx;
    old = tx.get(map, "a");
    tx.set(map, "a", 2);
    tx.expire(map, "a", 3_600_000);
    tx.get(map, 5);
  });
  assert.deepEqual([await old, await map.get("a"), await map.ttlMs("a") < Infinity], [1, 2, true]);
  assert.throws(() => kept.set(map, "a", 3), /after the function/);
  await assert.rejects(kept.get(map, "a"), /after the function/);

  await assert.rejects(client.transact((tx) => {
    tx.set(map, "b", 1);
    ["a", "c"].forEach(async (key) => tx.set(map, key, await tx.get(map, key) + await tx.get(map, "d")));
  }), /await everything/);
  assert.deepEqual(await map.entries(), [["a", 2]]);
});

test("a conflict or a failed read counts even if the function catches it", async () => {
  await Promise.all([stock.set("caught", 0), orders.set("caught", 0)]);
  const ends = [];
  const result = await client.transact(async (tx) => {
    const first = await tx.get(stock, "caught");
    if (ends.length === 0) await other.transact((inner) => ["stock", "orders"].forEach((name) => inner.set(other.typed(name), "caught", 1)));
    ends.push(await tx.get(orders, "caught").catch(({ name }) => name));
    return [first, ends.at(-1)];
  });
  assert.deepEqual([result, ends], [[1, 1], ["Conflict", 1]]);

  await assert.rejects(client.transact(async (tx) => {
    await tx.get(stock, "k".repeat(5000)).catch(() => {});
    tx.set(stock, "caught", 2);
  }), { name: "NotApplied", code: "TOO_LARGE" });
  assert.equal(await stock.get("caught"), 1);
});

test("a function runs again if a map is dropped, or an absent key is set, meanwhile", async () => {
  const dropped = client.typed("dropped");
  await dropped.set("a", 1);
  const meanwhile = [() => other.typed("dropped").clear(), () => other.typed("dropped").set("a", 3)];
  const seen = [];
  await client.transact(async (tx) => {
    seen.push(await tx.get(dropped, "a"));
    await meanwhile.shift()?.();
    tx.set(orders, "copy", seen.at(-1) ?? null);
  });
  assert.deepEqual([seen, await orders.get("copy")], [[1, undefined, 3], 3]);
});

test("reads that exceed one response fail even if nobody else writes", async () => {
  const large = client.typed("large");
  for (const key of "abcde") await large.set(key, "v".repeat(900_000));
  const readAll = async (tx) => {
    for (const key of "abcde") await tx.get(large, key);
  };
  await assert.rejects(client.transact(readAll), { name: "NotApplied", code: "TOO_LARGE" });
});

test("a function never sees an inconsistent state", async (context) => {
  // One token moves between the keys of three maps. The others are absent.
  const placesOf = (each) => times(3, (at) => each.typed(`token-${at}`));
  await placesOf(client)[0].set("token", 0);
  let checks = 0;
  const run = (each, isWriter) => each.transact(async (tx) => {
    const maps = placesOf(each);
    const first = await tx.get(maps[0], "token");
    const found = [first, ...await Promise.all([tx.get(maps[1], "token"), sleep(1).then(() => tx.get(maps[2], "token"))])];
    assert.equal(found.filter((value) => value !== undefined).length, 1);
    checks += 1;
    if (!isWriter) return;
    const at = found.findIndex((value) => value !== undefined);
    tx.delete(maps[at], "token");
    tx.set(maps[(at + 1) % 3], "token", found[at] + 1);
  });
  const callers = times(6, (at) => run.bind(null, connect(context), at < 2));
  await whileBusy(callers, () => until("the token has moved often", async () => checks > 300 && (await placesOf(client)[0].get("token")) > 50));
});

test("fast clients do not starve a slow function", async (context) => {
  const fast = times(3, () => connect(context).typed("stock")).map((map) => () => map.update("busy", (count = 0) => count + 1));
  const runs = [0, 0, 0];
  const block = (at) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20 + runs[at]++);
  await whileBusy(fast, async () => {
    await client.transact(async (tx) => {
      runs[0] += 1;
      const count = await tx.get(stock, "busy") ?? 0;
      await sleep(300);
      tx.set(stock, "busy", count + 1e6);
      tx.set(orders, "slow", true);
    });
    await stock.update("busy", (count) => block(1) && count + 1e6);
    await stock.transact(["busy"], (counts) => block(2) && counts.set("busy", counts.get("busy") + 1e6));
  });
  assert.equal(Math.floor(await stock.get("busy") / 1e6), 3);
  assert.ok(runs.every((count) => count <= 5), `${runs} runs`);
});

test("the timeout and the signal end a function that hangs, and nothing is written", async () => {
  const hang = async (tx) => {
    tx.set(stock, "hanging", 1);
    await new Promise(() => {});
  };
  await assert.rejects(client.transact(hang, { timeoutMs: 100 }), { name: "NotApplied", message: /"hanging" in the map "stock" did not finish within 100 ms/ });
  const signal = AbortSignal.timeout(50);
  await assert.rejects(client.transact(hang, { signal }), (error) => error.name === "NotApplied" && error.cause === signal.reason);
  assert.equal(await stock.has("hanging"), false);
});

test("rights are checked for each map", async (context) => {
  const users = `
    [roles.app]
    maps.stock = { read = [""], write = [""] }
    maps.prices = { read = [""] }
    [users.app]
    roles = ["app"]`;
  const flags = (folder) => writeFileSync(join(folder, "users.toml"), users) ?? ["--users", join(folder, "users.toml")];
  const secure = await Cluster.start(context, { size: 1, flags });
  const app = connect(context, secure.addresses, readCertificates(secure.certs, "app"));
  const [own, prices, secrets] = ["stock", "prices", "secrets"].map((name) => app.typed(name));
  await app.transact(async (tx) => tx.set(own, "tea", await tx.get(prices, "tea") ?? 1));
  for (const denied of [(tx) => tx.set(prices, "tea", 0), (tx) => tx.get(secrets, "tea")]) {
    await assert.rejects(app.transact((tx) => tx.set(own, "tea", 2) ?? denied(tx)), { name: "NotApplied", code: "DENIED", isFinal: true });
  }
  assert.equal(await own.get("tea"), 1);
});

test("64 callers place orders while leaders are killed: stock plus orders is exact, and none starves", async (context) => {
  const three = await Cluster.start(context, { insecure: true });
  const shops = times(8, () => connect(context, three.addresses));
  const items = ["tea", "cake", "jam"];
  for (const item of items) await shops[0].typed("stock").set(item, 1e6);
  await Promise.all(times(64, (caller) => shops[0].typed("carts", { keys: "number" }).set(caller, items[caller % 3])));
  const placed = [];
  let numbers = 0;
  const place = async (caller) => {
    const [shop, number] = [shops[caller % 8], `${numbers++}`];
    const [carts, stock, orders] = [shop.typed("carts", { keys: "number" }), shop.typed("stock"), shop.typed("orders")];
    await shop.transact(async (tx) => {
      const item = await tx.get(carts, caller);
      tx.set(stock, item, await tx.get(stock, item) - 1);
      tx.set(orders, number, item);
    });
    placed.push(number);
  };
  for (let kills = 0; kills < 2; kills += 1) {
    const [before, leader] = [placed.length, await three.leader()];
    const killed = until("orders are placed", () => placed.length > before + 10).then(() => three.kill(leader));
    // Four callers never rest, and the others have to finish in spite of them.
    await whileBusy(times(4, (caller) => () => place(caller)), () => Promise.all([killed, ...times(60, (at) => place(4 + at).then(() => place(4 + at)))]));
    await three.revive(leader);
  }
  const stored = await shops[0].typed("orders").entries();
  assert.deepEqual(stored.map(([number]) => number), placed.sort());
  for (const [item, left] of await shops[0].typed("stock").entries()) assert.equal(left + stored.filter(([, ordered]) => ordered === item).length, 1e6);
});
