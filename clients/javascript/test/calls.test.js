// What the calls do, on three servers.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import {
  Client, NotApplied, OutcomeUnknown, RaftmapError, absent, add, del, exists, extend, get, hasRevision, hasValue, put,
  readCertificates,
} from "raftmap";
import { Cluster, until } from "./servers.js";

const cluster = await Cluster.start({ after });
const client = new Client(cluster.addresses, { ...readCertificates(cluster.certs, "app"), timeoutMs: 60_000 });
after(() => client.close());

const text = (entry) => entry && [entry.keyText, entry.valueText];

test("keys and values are text or bytes", async () => {
  const revision = await client.put("grüße", "käse 🧀");
  const entry = await client.get("grüße");
  assert.deepEqual(text(entry), ["grüße", "käse 🧀"]);
  assert.equal(entry.value.toString(), "käse 🧀");
  assert.equal(entry.revision, revision);
  assert.ok(await client.put("grüße", "") > revision);
  assert.equal((await client.get(Buffer.from("grüße"))).valueText, "");

  const bytes = Uint8Array.of(0, 255, 128, 10);
  await client.put(bytes.subarray(1), bytes);
  assert.deepEqual(new Uint8Array((await client.get(bytes.subarray(1))).value), bytes);
  assert.equal(await client.get("missing"), undefined);
  await assert.rejects(client.put("number", 5), TypeError);
  await assert.rejects(client.put("half \ud83e", ""), TypeError);
});

test("several keys are read, set and deleted at once", async () => {
  const first = await client.putMany([{ key: "many/a", value: "1" }, { key: "many/b", value: "2" }]);
  assert.deepEqual(first.previous, []);
  const second = await client.putMany([{ key: "many/b", value: "3" }, { key: "many/c", value: "4" }], { returnPrevious: true });
  assert.deepEqual(second.previous.map(text), [["many/b", "2"], undefined]);

  const entries = await client.getMany(["many/c", "many/none", "many/a"]);
  assert.deepEqual(entries.map(text), [["many/c", "4"], undefined, ["many/a", "1"]]);
  assert.deepEqual([entries[0].revision, entries[2].revision], [second.revision, first.revision]);

  const gone = await client.deleteMany(["many/a", "many/none", "many/b"], { returnPrevious: true });
  assert.deepEqual([gone.deleted, gone.previous.map(text)], [2, [["many/a", "1"], undefined, ["many/b", "3"]]]);
  assert.deepEqual([await client.delete("many/c"), await client.delete("many/c")], [true, false]);
});

test("keys expire", async () => {
  const ttlMs = 1500;
  await client.put("ttl/put", "", { ttlMs });
  await client.putMany([{ key: "ttl/many", value: "", ttlMs }, { key: "ttl/stays", value: "" }]);
  await client.transact([], [put("ttl/txn", "", { ttlMs })]);
  await client.compareAndSwap("ttl/cas", 0, "", { ttlMs });
  const { expiresAtMs, revision } = await client.get("ttl/stays");
  assert.deepEqual([expiresAtMs, typeof revision], [undefined, "bigint"]);
  await until("the keys have expired", async () => (await client.scan("ttl/")).length === 1);
  await client.put("ttl/later", "", { ttlMs: 3_600_000 });
  assert.equal(typeof (await client.get("ttl/later")).expiresAtMs, "number");
  await assert.rejects(client.put("ttl/zero", "", { ttlMs: 0 }), RangeError);
  await assert.rejects(client.put("ttl/typo", "", { ttl: 1000 }), TypeError);
  assert.equal(await client.get("ttl/typo"), undefined);
});

test("a transaction runs one of two lists", async () => {
  const revision = await client.put("txn/a", "1");
  const conditions = [absent("txn/b"), exists("txn/a"), hasRevision("txn/a", revision), hasValue("txn/a", "1")];
  const done = await client.transact(conditions, [put("txn/b", "2"), get("txn/b"), del("txn/a"), get("txn/a")]);
  assert.equal(done.succeeded, true);
  assert.ok(done.revision > revision);
  assert.deepEqual(done.entries.map(text), [["txn/b", "2"], undefined]);
  assert.deepEqual(done.results.map(({ deleted, previous }) => [deleted, previous?.valueText]), [
    [false, undefined], [false, undefined], [true, "1"], [false, undefined],
  ]);
  for (const condition of [absent("txn/b"), exists("txn/a"), hasRevision("txn/b", 1n), hasValue("txn/b", "1")]) {
    const otherwise = await client.transact([exists("txn/b"), condition], [del("txn/b")], [get("txn/b")]);
    assert.deepEqual([otherwise.succeeded, otherwise.entries.map(text)], [false, [["txn/b", "2"]]]);
  }
});

test("a lock is renewed, and a number added to", async () => {
  const token = await client.put("lock", "ann", { ttlMs: 3_600_000 });
  const { expiresAtMs } = await client.get("lock");
  const renewed = await client.transact([hasRevision("lock", token)], [extend("lock", { ttlMs: 7_200_000 }), extend("other")]);
  const [{ entry }, missing] = renewed.results;
  assert.deepEqual([entry.valueText, entry.revision, missing.entry], ["ann", token, undefined]);
  assert.ok(entry.expiresAtMs > expiresAtMs);
  await client.transact([], [extend("lock")]);
  assert.deepEqual([(await client.get("lock")).valueText, (await client.get("lock")).expiresAtMs], ["ann", undefined]);

  const sums = await client.transact([], [add("n", 5), add("n", -7n)]);
  assert.deepEqual(sums.results.map((result) => result.entry.valueText), ["5", "-2"]);
  const refused = client.transact([], [put("x", "1"), add("lock", 1)]);
  await assert.rejects(refused, (error) => error instanceof NotApplied && error.code === "NOT_A_NUMBER");
  assert.equal(await client.get("x"), undefined);
});

test("a key is swapped only at its revision", async () => {
  const first = await client.compareAndSwap("cas", 0, "1");
  assert.equal(await client.compareAndSwap("cas", 0n, "2"), undefined);
  const second = await client.compareAndSwap("cas", first, "2");
  assert.equal(await client.compareAndSwap("cas", first, "3"), undefined);
  assert.deepEqual([(await client.get("cas")).revision, (await client.get("cas")).valueText], [second, "2"]);
});

test("a scan returns a range in order, page by page", async () => {
  const keys = Array.from({ length: 30 }, (_, at) => `scan/${at + 10}`);
  await client.putMany(keys.map((key) => ({ key, value: key.repeat(5000) }))); // about 1 MB, in several pages
  await client.put("scan0", "after the prefix");

  const read = async (range, options) => {
    const found = [];
    for await (const entry of client.scan(range, options)) found.push(entry.keyText);
    assert.deepEqual((await client.scan(range, options)).map(({ keyText }) => keyText), found);
    return found;
  };
  assert.deepEqual(await read("scan/"), keys);
  assert.deepEqual(await read("scan/", { reverse: true, limit: 2 }), ["scan/39", "scan/38"]);
  assert.deepEqual(await read({ start: "scan/20", end: "scan/22" }), ["scan/20", "scan/21"]);
  assert.deepEqual(await read({ prefix: "scan/", after: "scan/37" }), ["scan/38", "scan/39"]);
  assert.deepEqual(await read({ prefix: "scan/", after: "scan/99" }), []);
  assert.deepEqual(await read("scan/none"), []);
  const [entry] = await client.scan("scan/", { keysOnly: true, limit: 1 });
  assert.deepEqual([entry.keyText, entry.value.length], ["scan/10", 0]);
  assert.deepEqual(await read("scan/", { limit: 0 }), []);
  await assert.rejects(client.scan("scan/", { minRevision: 2n ** 60n, timeoutMs: 100 }).finally(() => {}), NotApplied);
  assert.equal(await client.scan("scan/", { minRevision: 2n ** 60n, timeoutMs: 100 }).catch(() => "failed"), "failed");
});

test("a scan that is not read to its end gives back its place", async () => {
  await client.putMany(Array.from({ length: 10 }, (_, at) => ({ key: `left/${at}`, value: "v".repeat(400_000) })));
  for (let scans = 0; scans < 70; scans += 1) { // a server has 64 places
    for await (const { keyText } of client.scan("left/")) {
      assert.equal(keyText, "left/0");
      break;
    }
  }
});

test("a stale read sees a revision that it asks for", async () => {
  for (let count = 0; count < 20; count += 1) {
    const minRevision = await client.put("stale", `${count}`);
    assert.equal((await client.get("stale", { stale: true, minRevision })).valueText, `${count}`);
  }
});

test("a thousand calls can be made at once", async () => {
  const keys = Array.from({ length: 1000 }, (_, at) => `at once/${at}`);
  const { signal } = new AbortController();
  const revisions = await Promise.all(keys.map((key) => client.put(key, key, { signal })));
  assert.equal(new Set(revisions).size, keys.length);
  assert.equal((await client.scan("at once/")).length, keys.length);
});

test("an error has the server's reason, and whether the write was applied", async () => {
  const tooLarge = await client.put("large", Buffer.alloc((1 << 20) + 1)).catch((error) => error);
  assert.ok(tooLarge instanceof NotApplied && tooLarge instanceof RaftmapError && tooLarge instanceof Error);
  assert.deepEqual([tooLarge.name, tooLarge.code, tooLarge.limit, tooLarge.isFinal], ["NotApplied", "TOO_LARGE", 1 << 20, true]);
  assert.ok(cluster.addresses.includes(tooLarge.server));
  const invalid = await client.get("").catch((error) => error);
  assert.deepEqual([invalid.code, invalid.field, invalid.reason], ["INVALID", "keys", "keys[0]: the key is empty"]);
});

test("a signal ends calls", async () => {
  const why = new Error("enough");
  await assert.rejects(client.put("aborted", "", { signal: AbortSignal.abort(why) }), (error) => {
    return error instanceof NotApplied && error.cause === why && error.attempts === 0;
  });
  assert.equal(await client.get("aborted"), undefined);

  const abort = new AbortController();
  const entries = client.scan("scan/", { signal: abort.signal })[Symbol.asyncIterator]();
  await entries.next();
  abort.abort(why);
  await assert.rejects(async () => {
    while (!(await entries.next()).done);
  }, { name: "NotApplied", cause: why });
});

test("the members are told, and who leads", async () => {
  const { term, members } = await client.members();
  assert.ok(term > 0n);
  assert.deepEqual(members.map(({ id, clientAddress, role }) => [id, clientAddress, role]), cluster.addresses.map((address, at) => {
    return [`${at + 1}`, address, "VOTER"];
  }));
  assert.equal(members.filter(({ leader }) => leader).length, 1);
});

test("a closed client ends its calls", async () => {
  const closed = new Client(cluster.addresses, readCertificates(cluster.certs, "app"));
  await closed.get("x");
  const call = closed.put("closed", "");
  closed.close();
  await assert.rejects(call, (error) => error instanceof NotApplied || error instanceof OutcomeUnknown);
  await assert.rejects(closed.put("closed", "again"), { name: "NotApplied", reason: "the client is closed" });
});
