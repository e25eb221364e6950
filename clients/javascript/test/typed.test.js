// What typed maps store, and what their calls do. `check` puts the shared cases beside this file.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { Client, DecodeError, NotApplied } from "raftmap";
import { Cluster, until } from "./servers.js";

const stored = JSON.parse(readFileSync(new URL("stored.json", import.meta.url), "utf8"));
const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const client = new Client(cluster.addresses, { timeoutMs: 60_000 });
after(() => client.close());

function count(value) {
  if (typeof value !== "number") throw new TypeError("not a count");
  return value;
}

async function collect(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

test("integer keys are stored as in the other languages, in order", async () => {
  for (const [keys, convert, fits] of [["bigint", BigInt, () => true], ["number", Number, Number.isSafeInteger]]) {
    const cases = stored.integer_keys.filter(({ number }) => fits(convert(number)));
    const map = client.typed(keys, { keys });
    for (const { number } of cases.toReversed()) await map.set(convert(number), number);
    assert.deepEqual((await client.map(keys).scan()).map(({ keyText }) => keyText), cases.map(({ stored }) => stored));
    assert.deepEqual(await map.entries(), cases.map(({ number }) => [convert(number), number]));
    assert.deepEqual(await map.range({ start: convert(-9), end: convert(1) }), ["-9", "-1", "0"].map((text) => [convert(text), text]));
  }
  await assert.rejects(collect(client.typed("bigint", { keys: "number" })), /-90776627963145224192.*not a safe integer/);
});

test("a stored key that is no integer is an error that names it", async () => {
  for (const key of stored.no_integer_keys.filter(Boolean)) { // the servers store no empty key
    await client.map("no integers").put(key, "1");
    const map = client.typed("no integers", { keys: "bigint" });
    await assert.rejects(collect(map.keys()), (error) => error instanceof DecodeError && error.message.includes(`"${key}" in the map "no integers"`));
    await map.clear();
  }
});

test("tuple keys are stored as in the other languages, in order", async () => {
  const cases = JSON.parse(readFileSync(new URL("tuple-keys.json", import.meta.url), "utf8"));
  const parts = (texts) => texts.map((text, at) => [String, BigInt, (hex) => Buffer.from(hex, "hex"), String][at](text));
  const [map, raw] = [client.typed("tuples", { keys: ["string", "bigint", "bytes", "uuid"] }), client.map("tuples")];
  const keys = cases.keys.map(({ key }) => parts(key));
  await map.setMany(keys.map((key) => [key, 0]));
  const expected = cases.keys.map((each) => (each.stored ? Buffer.from(each.stored) : Buffer.from(each.stored_hex, "hex")));
  assert.deepEqual((await raw.scan()).map(({ key }) => key), expected);
  assert.deepEqual(await map.keys(), keys);
  for (const each of [{ prefix: [], count: keys.length }, ...cases.prefixes]) assert.equal(await map.size({ prefix: parts(each.prefix) }), each.count);
  const ranges = [{ start: ["hall"], end: ["hall 2"] }, { prefix: ["hall"], start: ["a"], after: keys[14], end: ["hall", 600n] }, { end: [""] }, { end: [] }];
  assert.deepEqual(await Promise.all(ranges.map((range) => map.size(range))), [7, 2, 0, 0]);
  for (const other of cases.no_keys) {
    await raw.clear();
    await raw.put(other, "1");
    await assert.rejects(collect(map.keys()), DecodeError, other);
  }
});

test("equal tuples, UUIDs and bytes are the same key", async () => {
  const id = "0192f3a4-5b6c-7d8e-9fa0-b1c2d3e4f506";
  for (const [keys, key, same] of [[["string", "number"], ["a", 1], ["a", 1]], ["uuid", id, id.toUpperCase()], ["bytes", Buffer.of(255), Uint8Array.of(255)]]) {
    const map = client.typed("equal", { keys });
    await Promise.all([key, same].map((each) => map.update(each, (number = 0) => number + 1)));
    await map.transact([key, same], (found) => void found.set(key, found.get(key) + found.get(same) + found.size), { ttlMs: 3_600_000 });
    await client.transact(async (tx) => tx.set(map, same, await tx.get(map, key) + 1));
    assert.deepEqual([await map.entries(), await map.ttlMs(same) < Infinity], [[[key, 6]], true]);
    assert.deepEqual(await map.transact([same], (found) => [found.has(key), found.delete(key), ...found]), [true, true]);
    assert.equal(await map.size(), 0);
    assert.deepEqual(await map.transact([key], (found) => [found.getOrInsert(same, 1), found.getOrInsertComputed(key, () => 2)]), [1, 1]);
    assert.deepEqual([await map.get(key), await map.delete(key)], [1, true]);
  }
  assert.deepEqual(await client.typed("equal", { keys: "bytes" }).getMany([Buffer.of(), Buffer.of(1)]), [undefined, undefined]);
  const map = client.typed("equal", { keys: ["string", "number"] });
  for (const wrong of ["", "a", ["a"], ["a", "1"], ["a", 1, 1], Array(2).fill(1, 1)]) await assert.rejects(map.get(wrong), /must be \[string, number\]/);
  await assert.rejects(map.transact([["a", 1]], (found) => void found.set(["b", 1], 0)), /set \["b", 1\] in the map "equal", which is not among/);
  await assert.rejects(client.typed("equal", { keys: "uuid" }).get("1"), /not a UUID/);
  for (const keys of [[], ["string"], ["string", "date"], 5]) assert.throws(() => client.typed("equal", { keys }), /the option keys must be/);
});

test("many keys are set, and a range is counted and deleted", async () => {
  const map = client.typed("many", { keys: "number", parse: count });
  await map.setMany(Array.from({ length: 1005 }, (_, at) => [at - 5, at]));
  await map.setMany(new Map([[0, 7]]), { ttlMs: 3_600_000 });
  await map.setMany([[1, 1], [1, 2]]);
  await map.setMany([]);
  for (const wrong of [{ 2: 0 }, ["ab"], [[2, 0], [3, "x"]]]) await assert.rejects(map.setMany(wrong), TypeError);
  assert.deepEqual([await map.getMany([0, 1, 2]), await map.ttlMs(0) < Infinity], [[7, 2, 7], true]);
  const ranges = [{}, { start: 0, end: 10 }, { after: 990, stale: true }, { start: 5, end: 5 }, { start: 6, end: 5 }];
  assert.deepEqual(await Promise.all(ranges.map((range) => map.size(range))), [1005, 10, 9, 0, 0]);
  assert.equal(await map.deleteRange({ start: 0, end: 998 }), 998);
  assert.deepEqual([await map.deleteRange({ start: 6, end: 5 }), await map.deleteRange({}, { reverse: true, limit: 1 })], [0, 1]);
  await assert.rejects(map.deleteRange({ start: undefined }), /use clear/);
  await assert.rejects(client.typed("many").deleteRange({ prefix: "" }), /use clear/);
  const backwards = { after: -3, reverse: true };
  for (const call of [() => map.keys(backwards), () => map.deleteRange({ after: -3 }, { reverse: true }), () => client.transact((tx) => tx.keys(map, backwards))]) {
    await assert.rejects(async () => await call(), /pass the last key as end/);
  }
  assert.deepEqual(await map.keys({ after: -3 }), [-2, -1, 998]);
  assert.deepEqual([await client.typed("many").size({ prefix: "-" }), await client.typed("many").deleteRange({ prefix: "-" })], [5, 5]);
});

test("values are stored as in the other languages", async () => {
  const [map, raw] = [client.typed("values"), client.map("values")];
  for (const text of stored.values) {
    await raw.put("theirs", text);
    assert.deepEqual(await map.get("theirs"), JSON.parse(text));
    await map.set("grüße", JSON.parse(text));
    assert.equal((await raw.get("grüße")).valueText, text);
  }
});

test("it has the methods of Map", async () => {
  const map = client.typed("methods");
  const entries = [["a", null], ["ab", 0], ["b", { c: [false] }]];
  for (const [key, value] of entries.toReversed()) await map.set(key, value);
  assert.deepEqual([await map.get("a"), await map.get("c"), await map.has("a"), await map.has("c"), await map.size()], [null, undefined, true, false, 3]);
  assert.deepEqual([await collect(map), await collect(map.entries()), await map.entries()], [entries, entries, entries]);
  assert.deepEqual([await collect(map.keys()), await map.values({ reverse: true, limit: 2 })], [["a", "ab", "b"], [{ c: [false] }, 0]]);
  const visited = [];
  await map.forEach(async (value, key, own) => visited.push([key, value, await own.has(key)]));
  assert.deepEqual(visited, entries.map((entry) => [...entry, true]));

  const keysIn = async (range) => (await map.range(range)).map(([key]) => key).join();
  const ranges = [{ prefix: "a" }, { after: "a" }, { start: "ab", end: "b" }, { start: "b", end: "a" }, { end: "" }];
  assert.deepEqual(await Promise.all(ranges.map(keysIn)), ["a,ab", "ab,b", "ab", "", ""]);

  assert.deepEqual([await map.delete("a"), await map.delete("a"), await map.size()], [true, false, 2]);
  await map.clear();
  assert.equal(await map.size(), 0);
});

test("keys expire", async () => {
  const [map, raw] = [client.typed("expiry"), client.map("expiry")];
  const expires = async () => (await raw.get("a")).expiresAtMs !== undefined;
  await map.set("a", 1, { ttlMs: 3_600_000 });
  assert.equal(await expires(), true);
  await map.set("a", 2);
  assert.equal(await expires(), false);
  assert.deepEqual([await map.expire("a", 3_600_000), await expires(), await map.expire("b", 1)], [true, true, false]);
  assert.deepEqual([await map.expire("a", Infinity), await expires()], [true, false]);
  await map.expire("a", 1);
  await until("the key has expired", async () => !(await map.has("a")));
});

test("every write can set an expiry, and the remaining time can be read", async () => {
  const map = client.typed("limits");
  const hours = (...keys) => Promise.all(keys.map(async (key) => Math.round(await map.ttlMs(key) / 3_600_000)));
  assert.deepEqual([await map.setIfAbsent("a", 1, { ttlMs: 3_600_000 }), await map.setIfAbsent("a", 2), await map.get("a")], [true, false, 1]);
  for (const key of ["b", "c"]) await map.update(key, (count = 0) => count + 1, { ttlMs: 3_600_000 });
  assert.deepEqual([await hours("a", "b"), await map.ttlMs("none")], [[1, 1], undefined]);

  await map.transact(["a", "b", "d"], (values) => values.set("a", 1).set("d", 1), { ttlMs: 7_200_000 });
  await map.update("c", (count) => count, { ttlMs: Infinity });
  assert.deepEqual(await hours("a", "b", "c", "d"), [2, 1, Infinity, 2]);
  await Promise.all([3_600_000, 10_800_000, undefined].map((ttlMs) => map.update("a", (count) => count + 1, { ttlMs })));
  assert.deepEqual(await hours("a"), [3]);
});

test("getMany keeps the order of its keys, and the empty key is absent", async () => {
  const map = client.typed("many");
  await Promise.all([map.set("a", 1), map.set("b", null)]);
  assert.deepEqual(await map.getMany(["b", "", "none", "a", "b"]), [null, undefined, undefined, 1, null]);
  assert.deepEqual([await map.getMany([]), await map.get(""), await map.has(""), await map.delete("")], [[], undefined, false, false]);
});

test("an older program keeps the fields of a newer one", async () => {
  const [newer, older] = [client.typed("users"), client.typed("users", { parse: ({ name, visits }) => ({ name, visits }) })];
  await newer.set("ann", { name: "Ann", visits: 1, email: "ann@example.org" });
  assert.deepEqual(await older.update("ann", (user) => ({ ...user, visits: 2 })), { name: "Ann", visits: 2 });
  await older.transact(["ann"], (users) => (users.get("ann").visits += 1));
  assert.deepEqual(await newer.get("ann"), { name: "Ann", visits: 3, email: "ann@example.org" });
});

test("a value of another type is an error that names its key, and can be replaced", async () => {
  const map = client.typed("wrong", { parse: count });
  await client.map("wrong").putMany([{ key: "a", value: "1" }, { key: "b", value: '"two"' }, { key: "c", value: "three" }]);
  const error = { name: "DecodeError", message: 'cannot decode the value of "b" in the map "wrong": not a count', storedValue: Buffer.from('"two"') };
  for (const call of [() => map.get("b"), () => collect(map), () => collect(map.values()), () => map.update("b", () => 2)]) await assert.rejects(call, error);
  await assert.rejects(map.get("c"), /"c" in the map "wrong".*JSON/);
  await assert.rejects(map.set("a", "one"), { name: "TypeError", message: /"a" in the map "wrong": not a count/ });
  assert.deepEqual([await map.keys(), await map.has("b"), await map.size()], [["a", "b", "c"], true, 3]);
  await map.set("b", 2);
  await map.delete("c");
  assert.deepEqual(await map.values(), [1, 2]);
});

test("a codec replaces JSON", async () => {
  const map = client.typed("codec", { codec: { encode: (bytes) => bytes, decode: (bytes) => bytes } });
  await map.set("a", Uint8Array.of(0, 255));
  await map.transact(["a"], (values) => void values.get("a").reverse());
  assert.deepEqual((await client.map("codec").get("a")).value, Buffer.of(255, 0));
});

test("a watch reports a change of another type, and continues", async () => {
  const [map, raw] = [client.typed("watched", { keys: "number", parse: count }), client.map("watched")];
  await map.set(1, 10, { ttlMs: 3_600_000 });
  const seen = [];
  for await (const { reset, changes } of map.watch()) {
    if (reset) {
      await raw.put("no number", "1");
      await raw.put("2".padStart(20, "0"), "null");
      await map.set(3, 30);
      await map.delete(2);
    }
    if (seen.push(...changes) >= 5) break;
  }
  const [first, badKey, badValue, ...others] = seen;
  assert.deepEqual([first, ...others].map(({ kind, key, value, error }) => [kind, key, value, error]), [
    ["put", 1, 10, undefined], ["put", 3, 30, undefined], ["deleted", 2, undefined, undefined],
  ]);
  assert.equal(typeof first.expiresAtMs, "number");
  assert.throws(() => badKey.key, /the key "no number" in the map "watched"/);
  assert.throws(() => badValue.value, (error) => error === badValue.error && error instanceof DecodeError);
  assert.equal(badValue.key, 2);
});

test("a mirror follows its range, also past a value of another type", async (context) => {
  const map = client.typed("mirrored");
  await map.set("a/1", [1]);
  const mirror = await map.mirror({ prefix: "a/" });
  context.after(() => mirror.close());
  mirror.get("a/1").push(2);
  await client.map("mirrored").put("a/2", "two");
  await map.set("b/1", []);
  await map.set("a/3", [3]);
  while (!mirror.has("a/3")) await mirror.changed();
  assert.deepEqual([mirror.get("a/1"), mirror.get("b/1"), mirror.keys()], [[1], undefined, ["a/1", "a/2", "a/3"]]);
  assert.throws(() => mirror.get("a/2"), /"a\/2" in the map "mirrored"/);
  await map.delete("a/2");
  while (mirror.has("a/2")) await mirror.changed();
  assert.deepEqual([...mirror], [["a/1", [1]], ["a/3", [3]]]);
});

test("a typed map ends with the client that made it", async () => {
  const own = client.map("other");
  const map = own.typed("");
  await map.set("default", 1);
  assert.equal((await client.get("default")).valueText, "1");
  own.close();
  await assert.rejects(map.update("default", () => 2), (error) => error instanceof NotApplied && /closed/.test(error.message));
});
