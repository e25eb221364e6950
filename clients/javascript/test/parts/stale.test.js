// A stale map reads one server's copy, but never one that lacks the client's own writes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../../src/index.js";
import { startMock } from "./mock.js";

/** The server acknowledges its writes with the revisions 10, 11 and so on, or with `state.next`. */
async function start(context) {
  const state = { next: 10 };
  const write = () => ({ revision: `${state.next++}`, succeeded: true, deleted: "1", results: [{}] });
  const Get = ({ ranges = [] }) => ({ results: [{ entry: { key: "YQ==", value: "MQ==", revision: "5" } }], ranges: ranges.map(() => ({ keys: "1" })) });
  const mock = await startMock(context, { Put: write, Delete: write, Txn: write, DropMap: write, Commit: write, Count: { keys: "1", done: true }, Get });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  /** Of the reads since the last call. */
  const freshness = () => mock.requests.splice(0)
    .filter(({ method }) => ["Get", "Scan", "Read", "Count"].includes(method))
    .map(({ request: { consistency = "exact", minRevision = 0 } }) => `${consistency} ${minRevision}`);
  const exact = client.typed("m");
  return { client, exact, stale: exact.stale(), freshness, state };
}

test("each read is stale, and includes the last write before it", async (context) => {
  const { client, exact, stale, freshness } = await start(context);
  const early = stale.entries();
  await client.put("a", "1");
  await early;
  assert.deepEqual(freshness(), ["STALE 10"]);
  for (const read of [
    (map) => map.get("a"), (map) => map.getMany(["a"]), (map) => map.has("a"), (map) => map.size(), (map) => map.size({ limit: 5 }),
    (map) => map.keys(), (map) => map.values(), (map) => map.range({ prefix: "a" }), (map) => map.forEach(() => {}),
  ]) {
    await read(stale);
    await read(exact);
    assert.deepEqual(freshness(), ["STALE 10", "exact 0"], `${read}`);
  }
});

test("the options of a read still take effect", async (context) => {
  const { exact, stale, freshness } = await start(context);
  await stale.set("a", 1);
  for (const options of [{ minRevision: 3 }, { minRevision: 30n }, { stale: false }]) await stale.get("a", options);
  await exact.get("a", { stale: true });
  assert.deepEqual(freshness(), ["STALE 10", "STALE 30", "exact 0", "STALE 0"]);
  assert.throws(() => exact.stale(false), TypeError);
});

test("each kind of write counts, and reads linearizably", async (context) => {
  const { client, stale, freshness, state } = await start(context);
  for (const write of [
    () => client.map("other").put("a", "1"),
    () => client.delete("a"),
    () => stale.clear(),
    () => Promise.all([1, 2, 3].map(() => stale.update("a", (count) => count + 1))),
    () => stale.transact(["a"], (found) => void found.set("a", 2)),
    () => client.transact(async (tx) => tx.set(stale, "a", await tx.get(stale, "a") + 1)),
    () => stale.deleteRange({ prefix: "a" }),
  ]) {
    await write();
    await stale.get("a");
    assert.deepEqual(freshness().filter((read) => read !== "exact 0"), [`STALE ${state.next - 1}`], `${write}`);
  }
  const highest = state.next - 1;
  state.next = 3;
  await stale.set("a", 1);
  await stale.get("a");
  assert.deepEqual(freshness(), [`STALE ${highest}`]);
});
