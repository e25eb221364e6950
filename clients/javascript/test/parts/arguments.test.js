// No argument in the wrong place or of the wrong type is accepted.

import assert from "node:assert/strict";
import process from "node:process";
import { test } from "node:test";
import { Client, absent, add, del, extend, hasRevision, outsideTransaction, put } from "../../src/index.js";
import { startMock } from "./mock.js";

async function start(context) {
  const mock = await startMock(context, { WatchPage: ({ after }) => (after === "0" ? { through: "5", reset: true } : undefined) });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  return { mock, client };
}

test("the calls on bytes throw, and send nothing", async (context) => {
  const { mock, client } = await start(context);
  const [lock, mirror] = [await client.lock("a", { ttlMs: 600_000 }), await client.mirror("a")];
  mirror.close();
  mock.requests.length = 0;
  for (const [call, message] of [
    [() => client.put("a", "1", 60_000), /not a number; they are ttlMs/],
    [() => client.exchange("a", "1", new Date()), /not a Date/],
    [() => client.compareAndSwap("a", 0, "1", { ttl: 5 }), /no option ttl, only ttlMs/],
    [() => client.put("a", "1", { ttlMs: "5" }), /ttlMs must be of the type number/],
    [() => client.put("a", "1", undefined, { ttlMs: 5 }), /takes no argument 4/],
    [() => client.putMany([["a", "1"]]), /an entry must be an object/],
    [() => client.putMany([{ key: "a", value: "1", expiresAtMs: 5 }]), /has expiresAtMs/],
    [() => client.get("a", () => {}), /not a function/],
    [() => client.delete("a", "b"), /not a string/],
    [() => client.pop("a", AbortSignal.abort()), /not an AbortSignal/],
    [() => client.clear("a"), /not a string/],
    [() => client.get("a", { stale: "false" }), /stale must be of the type boolean/],
    [() => client.get("a", { minRevision: "5" }), /minRevision must be a bigint or a safe integer/],
    [() => client.compareAndSwap("a", "5", "6"), /revision of compareAndSwap must be/],
    [() => client.scan(42), /a range must be .* not a number/],
    [() => client.scan(new (class Id {})()), /a range must be .* not an Id/],
    [() => client.watch([]), /a range must be/],
    [() => client.mirror(Promise.resolve("a")), /a range must be/],
    [() => client.transact([], [del("a")], [], 5000), /not a number/],
    [() => client.lock("a", 5000), /not a number/],
    [() => client.lead("a"), /needs a value/],
    [() => client.map(undefined), /needs the name of a map, not undefined/],
    [() => client.close(() => {}), /takes no callback/],
    [() => new Client(mock.address, 5000), /not a number/],
    [() => new Client(mock.address, { map: null }), /map must be of the type string/],
    [() => new Client(mock.address, { ca: true }), /ca must be of the type string or Uint8Array/],
    [() => lock.release(true), /not a boolean/],
    [() => mirror.entries("a/"), /takes no argument 1/],
    [() => put("a", "1", 60_000n), /not a bigint/],
    [() => extend("a", 60_000), /not a number; they are ttlMs/],
    [() => add("a", 1, { ttlMs: 5 }), /takes no argument 3/],
    [() => add("a", 2 ** 53), /must be a bigint or a safe integer/],
    [() => hasRevision("a", null), /must be a bigint or a safe integer, not null/],
    [() => del("a", "b"), /takes no argument 2/],
  ]) {
    await assert.rejects(async () => call(), { name: "TypeError", message });
  }
  assert.deepEqual(mock.requests.filter(({ method }) => !["Members", "WatchPage"].includes(method)), []);
});

test("calls that are used as meant work", async (context) => {
  const { client } = await start(context);
  await client.transact(["a", "b"].map(absent), ["a", "b"].map(del), undefined, { timeoutMs: undefined });
  for (const call of [client.get, client.delete, client.pop]) await Promise.all(["a", "b"].map(call, client));
  await client.putMany([{ key: "a", value: "1", revision: 5n }], new (class Settings {})());
  await client.compareAndSwap("a", 5, "1", undefined, undefined);
  const scans = [client.scan(new (class Users { prefix = "a"; })()), client.scan(undefined, { limit: 5 }), client.scan("a", { limit: 0 })];
  assert.deepEqual((await Promise.all(scans)).map(({ length }) => length), [1, 1, 0]);
  assert.equal(add("a", 2n ** 53n).add.amount, "9007199254740992");
  client.close("SIGINT");
});

test("an option that is undefined does not replace a variable", async (context) => {
  const { mock } = await start(context);
  context.mock.property(process, "env", { RAFTMAP_ENDPOINTS: mock.address, RAFTMAP_INSECURE: "true", RAFTMAP_MAP: "carts" });
  const client = Client.fromEnvironment({ map: undefined, timeoutMs: 60_000 });
  await client.clear().finally(() => client.close());
  assert.equal(mock.requests.at(-1).request.map, "carts");
});

test("calls that take lists refuse anything else", async (context) => {
  const { mock, client } = await start(context);
  const lock = await client.lock("a");
  const [before, change] = [mock.requests.length, () => {}];
  for (const call of [
    () => client.transact([], change),
    () => client.transact([], [del("a")], change),
    () => client.transact([change], []),
    () => client.transact([], change, [], { waitMs: 5 }),
    () => client.transact([del("a")], []),
    () => client.transact([], [absent("a")]),
    () => client.transact([], [[del("a")]]),
    () => lock.transact([change]),
    () => lock.transact([Promise.resolve()]),
    () => lock.transact(del("a")),
    () => lock.transact(),
    () => client.getMany(change),
    () => client.putMany(new Map()),
    () => client.deleteMany(""),
  ]) {
    await assert.rejects(call, { name: "TypeError", message: /needs an array of/ });
  }
  assert.equal(mock.requests.length, before);
});

test("the calls of a typed map throw", async (context) => {
  const { mock, client } = await start(context);
  const map = client.typed("m");
  for (const [call, reason] of [
    [() => client.typed(), /needs the name of a map/],
    [() => client.typed("m", Number), /takes an object as its options, not a function; they are keys, parse, codec/],
    [() => client.typed("m", { keys: "integer" }), /must be "string", "number" or "bigint"/],
    [() => client.typed("m", { parse: {} }), /parse must be of the type function/],
    [() => client.typed("m", { codec: JSON }), /needs the functions encode and decode/],
    [() => map.set("a", 1, 60_000), /not a number; they are ttlMs/],
    [() => map.set("a", 1, { ttl: 5 }), /has no option ttl, only ttlMs/],
    [() => map.set("a", 1, { ttlMs: "5" }), /ttlMs must be of the type number/],
    [() => map.set("a", 1, {}, 5), /takes no argument 4/],
    [() => map.get("a", 0), /not a number/],
    [() => map.get("a", { stale: "no" }), /stale must be of the type boolean/],
    [() => map.has("a", { signal: new AbortController() }), /must be an AbortSignal/],
    [() => map.delete("a", "b"), /not a string/],
    [() => map.clear("a"), /not a string/],
    [() => map.size({ reverse: true }), /no option reverse/],
    [() => map.keys("a"), /not a string/],
    [() => map.range("a"), /a range must be an object/],
    [() => map.keys(new (class Id {})()), /not an Id/],
    [() => map.deleteRange({ prefix: undefined }, { limit: 5 }), /prefix of this range is undefined/],
    [() => client.transact((tx) => void tx.deleteRange(map, { end: undefined })), /end of this range is undefined/],
    [() => map.range({ from: "a" }), /a range has no from/],
    [() => client.typed("m", { keys: "number" }).range({ prefix: "1" }), /integer keys have no prefix/],
    [() => map.forEach(), /needs a function/],
    [() => map.update("a", 1), /needs a function, not a number/],
    [() => map.update("a", () => 1, { ttl: 5 }), /no option ttl, only ttlMs/],
    [() => map.setIfAbsent("a", 1, 60_000), /not a number; they are ttlMs/],
    [() => map.getMany("ab"), /needs an array of keys/],
    [() => map.keys({ prefix: 1 }), /must be a string, not a number/],
    [() => client.transact(() => {}, [map]), /takes an object as its options/],
    [() => client.transact((tx) => tx.get("m", "a")), /must be a map from client.typed/],
    [() => client.transact((tx) => tx.set(map, "a", 1, 60_000)), /not a number; they are ttlMs/],
    [() => client.transact((tx) => void tx.expire(map, "a")), /ttlMs must be a number greater than 0/],
    [() => client.transact((tx) => tx.delete(new Client(mock.address).typed("m"), "a")), /belongs to another client/],
    [() => client.transact((tx) => tx.keys(map, { resume: true })), /no option resume, only prefix, start, after, end, limit, reverse/],
    [() => client.transact((tx) => tx.range(map, {}, { timeoutMs: 5 })), /no option timeoutMs/],
    [() => client.transact((tx) => tx.size(map, { limit: 1.5 })), /limit must be a whole number/],
    [() => client.transact((tx) => tx.values(new Client(mock.address).typed("m"))), /belongs to another client/],
    [() => client.transact((tx) => void tx.deleteRange(map)), /a range must be an object/],
    [() => client.transact((tx) => void tx.forEach(map)), /needs a function/],
    [() => client.transact((tx) => tx.add(map, "a", 0.5)), /must be a safe integer, not 0.5/],
    [() => client.transact((tx) => tx.add(map, "a", "1")), /must be a safe integer, not a string/],
    [() => client.transact((tx) => tx.add(client.typed("m", { parse: String }), "a", 1)), /needs a map of whole numbers/],
    [() => client.transact((tx) => tx.add(client.typed("m", { codec: { encode: String, decode: Number } }), "a", 1)), /without a codec/],
    [() => client.transact(function* () {}), /not a generator/],
    [() => client.transact(async function* () {}), /not a generator/],
    [() => map.transact(["a"], function* () {}), /not a generator/],
    [() => outsideTransaction(Promise.resolve()), /needs a function, not a Promise/],
    [() => map.transact("ab", () => {}), /needs an array of keys/],
    [() => map.expire("a"), /ttlMs must be a number greater than 0/],
    [() => map.watch(() => {}), /a range must be an object/],
    [() => map.watch({}, { after: "5" }), /after must be a bigint or a safe integer/],
    [() => map.mirror("a"), /a range must be an object/],
  ]) {
    await assert.rejects(async () => call(), reason);
  }
  assert.deepEqual(mock.requests, []);
});
