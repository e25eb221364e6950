// Calls that share a message still succeed and fail one by one.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Client, NotApplied, OutcomeUnknown, add } from "raftmap";
import { startProxy } from "./proxy.js";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const direct = new Client(cluster.addresses, { timeoutMs });
after(() => direct.close());

const times = (length, call) => Array.from({ length }, (_, at) => call(at));

/** A client behind a proxy, once it has a session and a pipeline. */
async function connect(context) {
  const proxy = await startProxy(context, cluster.addresses[0]);
  const client = new Client(proxy.address, { timeoutMs, discover: false });
  context.after(() => client.close());
  await until("the client uses a pipeline", async () => (await client.put("first", "")) && proxy.hasPassed('"tag":1,'));
  return { client, proxy };
}

test("the calls of one iteration of the event loop share a message, and each gets its own response", async (context) => {
  const { client, proxy } = await connect(context);
  await direct.putMany(times(40, (at) => ({ key: `own/${at}`, value: `${at}` })));
  const [deleted, refused, sum, ...entries] = await Promise.all([
    client.delete("own/39"),
    client.get("").catch((error) => error),
    client.transact([], [add("own/38", 2)]),
    ...times(30, (at) => client.get(`own/${at}`)),
  ]);
  assert.ok(proxy.hasPassed('"tag":33,'));
  assert.deepEqual(entries.map(({ valueText }) => valueText), times(30, String));
  assert.deepEqual([deleted, sum.results[0].entry.valueText], [true, "40"]);
  assert.ok(refused instanceof NotApplied);
  assert.deepEqual([refused.code, refused.field, refused.server, refused.attempts, refused.isFinal], ["INVALID", "keys", proxy.address, 1, true]);
});

test("a request that the server cannot decode fails alone", async (context) => {
  const { client } = await connect(context);
  const [sum, refused] = await Promise.all([client.transact([], [add("decoded", 1)]), client.transact([], [add("decoded", 2n ** 70n)]).catch((error) => error)]);
  assert.deepEqual([refused.name, refused.code, refused.attempts], ["NotApplied", "INVALID", 1]);
  assert.deepEqual([sum.succeeded, (await client.get("decoded")).valueText], [true, "1"]);
});

test("a call that stalls delays no other, and its end ends no other", async (context) => {
  const { client } = await connect(context);
  const abort = new AbortController();
  const minRevision = (await client.put("stall", "")) + 3n;
  const aborted = client.get("stall", { minRevision, signal: abort.signal });
  const late = client.get("stall", { minRevision, timeoutMs: 500 });
  const patient = client.get("stall", { minRevision });
  const quick = client.get("stall").then(() => abort.abort());
  await Promise.all([quick, assert.rejects(aborted, /aborted/), assert.rejects(late, NotApplied)]);
  for (let writes = 0; writes < 3; writes += 1) await client.put("stall", "");
  assert.ok(await patient);
});

test("a write that is aborted before its message is sent is left out of it", async (context) => {
  const { client } = await connect(context);
  const abort = new AbortController();
  setImmediate(() => abort.abort());
  await Promise.all([assert.rejects(client.put("left out", "", { signal: abort.signal }), OutcomeUnknown), client.put("sent", "")]);
  assert.equal(await client.get("left out"), undefined);
});

test("the writes of a message whose responses are lost are applied once", async (context) => {
  const { client, proxy } = await connect(context);
  proxy.withhold();
  const writes = Promise.all(times(50, () => client.transact([], [add("once", 1)])));
  await until("the writes are applied", async () => (await direct.get("once")).valueText === "50");
  proxy.cut();
  const sums = (await writes).map(({ results }) => Number(results[0].entry.valueText));
  assert.deepEqual(sums.sort((a, b) => a - b), times(50, (at) => at + 1));
  assert.equal((await direct.get("once")).valueText, "50");
});

test("the responses to one message can exceed what a stream holds", async (context) => {
  const { client } = await connect(context);
  await direct.put("large", Buffer.alloc(1 << 20));
  const [sizes, sum] = await Promise.all([
    Promise.all(times(40, async () => (await client.get("large")).value.length)),
    client.transact([], [add("beside", 1)]),
  ]);
  assert.deepEqual([sizes, sum.results[0].entry.valueText], [times(40, () => 1 << 20), "1"]);
});
