// What updates do when servers do not answer, or always report a conflict.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextIteration } from "node:timers/promises";
import { Client } from "../../src/index.js";
import { placeOf } from "../../src/typed/draft.cjs";
import { KeyQueues, rewriting } from "../../src/typed/key-queues.cjs";
import { Refusal, startMock } from "./mock.js";

const increment = (count = 0) => count + 1;

async function start(context, answers) {
  const mock = await startMock(context, answers);
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  await client.put("a", "1");
  const sent = (name) => mock.requests.filter(({ method }) => method === name).map(({ request }) => request);
  return { client, map: client.typed("stock"), sent };
}

test("calls for the same keys in another order do not block each other, and leave nothing behind", async () => {
  const queues = new KeyQueues();
  const ran = [];
  const run = async (map, keys) => {
    const ticket = queues.join(keys.map((key) => rewriting(placeOf(map, key))));
    await queues.wait(ticket, { timeoutMs: 60_000 });
    ran.push(`${map}:${keys}`);
    await nextIteration();
    ticket.leave();
  };
  await Promise.all([run("m", ["a"]), run("m", ["a", "b"]), run("m", ["b", "a"]), run("m", ["b"]), run("n", ["a"])]);
  assert.deepEqual([ran, queues.size], [["m:a", "n:a", "m:a,b", "m:b,a", "m:b"], 0]);
});

test("a map's transact gets the new values with its first conflict", async (context) => {
  const outcomes = [{ revision: "6", results: [{ entry: { key: "YQ==", value: btoa(7), revision: "6" } }] }, { revision: "7", succeeded: true }];
  const { map, sent } = await start(context, { Txn: () => outcomes.shift() });
  assert.equal(await map.transact(["a"], (values) => values.set("a", values.get("a") + 1).get("a")), 8);
  assert.deepEqual([sent("Get").length, sent("Txn").map(({ conditions }) => conditions[0].revision)], [1, ["5", "6"]]);
});

test("conflicts that last for the timeout end as not applied", async (context) => {
  let revision = 5;
  const found = () => ({ results: [{ entry: { key: "YQ==", value: "MQ==", revision: `${++revision}` } }] });
  const { map } = await start(context, { Txn: found, Take: found });
  const error = { name: "NotApplied", isFinal: false, message: /other writers changed "a" in the map "stock"/ };
  await Promise.all([
    assert.rejects(map.transact(["a"], (values) => values.set("a", 2), { timeoutMs: 2000 }), error),
    assert.rejects(map.update("b", increment, { timeoutMs: 2000 }), { ...error, message: /other writers kept changing "b"/ }),
  ]);
});

test("calls that wait while no write is answered fail together, not one timeout after the other", async (context) => {
  const { map } = await start(context, { Txn: undefined });
  const results = await Promise.allSettled(Array.from({ length: 100 }, () => map.transact(["a"], (values) => values.clear(), { timeoutMs: 300 })));
  assert.ok(results.every(({ status }) => status === "rejected"));
  assert.match(`${results.at(-1).reason}`, /^NotApplied: .*earlier updates of the same keys/);
});

test("each update of a batch keeps its own timeout and signal, and they include the wait", async (context) => {
  const { map, sent } = await start(context, { Txn: undefined });
  const abort = new AbortController();
  const [brief, patient] = [map.update("a", increment, { timeoutMs: 2000 }), map.update("a", increment, { signal: abort.signal })];
  await assert.rejects(brief, { name: "OutcomeUnknown" });
  const never = () => assert.fail("it must wait for the others");
  await assert.rejects(map.update("a", never, { timeoutMs: 50 }), { name: "NotApplied", message: /"a" in the map "stock" did not finish within 50 ms/ });
  abort.abort();
  await assert.rejects(patient, { name: "OutcomeUnknown", cause: abort.signal.reason });
  assert.equal(atob(sent("Txn")[0].then[0].put.value), "3");
});

test("an update that joins after the read is not answered from that read", async (context) => {
  let revision = 0;
  const { map } = await start(context, { Get: () => ({ results: [{ entry: { key: "YQ==", value: btoa(++revision), revision: `${revision}` } }] }) });
  const [, late] = await Promise.all([1, 2].map(() => map.update("a", (count) => count)));
  assert.ok(late > 1);
});

test("the time of an update does not run while its read waits for other calls of the client", async (context) => {
  const { client, map } = await start(context, { delayMs: 200 });
  const others = Array.from({ length: 2400 }, () => client.get("other"));
  assert.equal(await map.update("a", increment, { timeoutMs: 2000 }), 2);
  await Promise.all(others);
});

test("a write that was held back for a turn is sent again with a new sequence", async (context) => {
  const answers = [{ revision: "5" }, new Refusal("OVERLOADED"), new Refusal("OVERLOADED", "turn"), { revision: "6" }];
  const { client, sent } = await start(context, { Put: () => answers.shift() });
  await client.put("a", "2");
  assert.deepEqual(sent("Put").map(({ session }) => session.sequence), ["1", "2", "2", "3"]);
});

test("a transaction takes a turn after two conflicts, and ends it if it does not commit", async (context) => {
  const turns = [new Refusal("DEADLINE"), { revision: "5", results: [{}], turn: "9" }];
  const { client, map, sent } = await start(context, { Commit: { revision: "5" }, Take: () => turns.shift() });
  const own = new Error("it is gone");
  await assert.rejects(client.transact(async (tx) => tx.set(map, "a", 1 + (await tx.get(map, "a") ?? await Promise.reject(own)))), own);
  assert.deepEqual([sent("Commit").filter(({ maps }) => maps).length, sent("Commit").at(-1)], [2, { turn: "9" }]);
});

test("a function that outlasts its timeout neither reads nor commits", async (context) => {
  const { client, map, sent } = await start(context, { Commit: { succeeded: true } });
  const [options, block] = [{ timeoutMs: 500 }, () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600)];
  for (const call of [
    () => map.update("a", block, options),
    () => map.transact(["a"], (values) => values.set("a", block()), options),
    () => client.transact((tx) => tx.set(map, "a", block()), options),
    () => client.transact((tx) => block() && tx.keys(map), options),
    () => client.transact(block, options),
  ]) {
    await assert.rejects(call(), { name: "NotApplied" }, `${call}`);
  }
  assert.deepEqual(["Txn", "Commit", "Scan"].flatMap(sent), []);
});
