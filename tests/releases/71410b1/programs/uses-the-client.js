// Uses what the JavaScript client offered at this release. RAFTMAP_ENDPOINTS and the like say where the servers are.

import assert from "node:assert/strict";
import { Client, NotApplied, NotFree, absent, add, del, exists, extend, get, hasRevision, hasValue, put } from "raftmap";

const waitMs = 60_000;
const client = Client.fromEnvironment();

// Calls.
await client.put("greeting", "hello", { ttlMs: 3_600_000 });
const entry = await client.get("greeting");
assert.deepEqual([entry?.keyText, entry?.valueText], ["greeting", "hello"]);
assert.ok(await client.compareAndSwap("greeting", entry.revision, "hi"));
assert.equal(await client.compareAndSwap("greeting", entry.revision, "no"), undefined);
const { revision } = await client.putMany([{ key: "purse/ann", value: "50" }, { key: "purse/bob", value: "0" }]);
assert.deepEqual((await client.getMany(["purse/ann", "purse/eve"])).map((found) => found?.valueText), ["50", undefined]);
assert.equal((await client.get("purse/ann", { stale: true, minRevision: revision }))?.valueText, "50");
assert.equal(await client.delete("greeting"), true);
assert.equal((await client.deleteMany(["greeting"], { returnPrevious: true })).deleted, 0);
await assert.rejects(client.put("", "x"), (error) => error instanceof NotApplied && error.isFinal);
assert.equal((await client.members()).members.length, 3);

// Transactions.
const conditions = [hasValue("purse/ann", "50"), hasRevision("purse/bob", revision), absent("purse/eve")];
const moved = await client.transact(conditions, [put("purse/ann", "40"), add("purse/bob", 10), extend("purse/ann", 60_000)]);
assert.equal(moved.succeeded, true);
const taken = client.transact([exists("job")], [get("job"), del("job")], [], { waitMs });
await client.put("job", "print");
assert.equal((await taken).entries[0]?.valueText, "print");

// Scans and watches.
await client.putMany(Array.from({ length: 300 }, (_, number) => ({ key: `list/${String(number).padStart(3, "0")}`, value: "x" })));
let count = 0;
for await (const { valueText } of client.scan("list/")) count += valueText.length;
assert.equal(count, 300);
assert.equal((await client.scan("list/", { reverse: true, limit: 1, keysOnly: true }))[0].keyText, "list/299");
const kinds = [];
for await (const { reset, changes } of client.watch("watched/")) {
  if (reset) {
    await client.put("watched/a", "1");
    await client.delete("watched/a");
  }
  kinds.push(...changes.map(({ kind }) => kind));
  if (kinds.length >= 2) break;
}
assert.deepEqual(kinds, ["put", "deleted"]);

// Locks and elections.
const lock = await client.lock("lock/report", { waitMs, ttlMs: 30_000 });
assert.equal((await lock.transact([put("report/sent", "today")])).succeeded, true);
assert.deepEqual([lock.isLost, lock.lost.aborted, lock.token > 0n], [false, false, true]);
await assert.rejects(client.lock("lock/report", { waitMs: 0 }), NotFree);
await lock.release();
const office = await client.lead("leader/billing", "host1:80", { waitMs });
assert.equal((await client.get("leader/billing"))?.valueText, "host1:80");
await office.release();
client.close();
console.log("all of it works");
