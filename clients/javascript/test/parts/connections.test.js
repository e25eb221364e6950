// What many calls, watches and clients take of a server, which serves a limited number of connections.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, NotApplied } from "../../src/index.js";
import { until } from "../servers.js";
import { startMock } from "./mock.js";

const timeoutMs = 60_000;
const numbers = (/** @type {number} */ length) => Array.from({ length }, (_, number) => number);

test("calls and watches share a connection, which closes when it is idle", async (context) => {
  const mock = await startMock(context, { WatchPage: ({ after }) => (after === "0" ? { through: "5", reset: true } : undefined) });
  const client = new Client(mock.address, { timeoutMs });
  const abort = new AbortController();
  const watches = numbers(30).map((number) => client.watch(`device/${number}`, { signal: abort.signal }));
  for (const { value } of await Promise.all(watches.map((watch) => watch.next()))) assert.equal(value.reset, true);
  const rest = watches.map((watch) => watch.next());
  await Promise.all(numbers(300).map((number) => client.put(`visitor/${number}`, "x")));
  assert.deepEqual([mock.open, mock.accepted], [1, 1]);
  abort.abort();
  for (const { done } of await Promise.all(rest)) assert.equal(done, true);
  await until("the connection is closed", () => mock.open === 0);
  await client.put("later", "x");
  assert.deepEqual([mock.open, mock.accepted], [1, 2]);
  client.close();
});

test("the time of a call begins when it is sent", async (context) => {
  const mock = await startMock(context, { delayMs: 2000 });
  const client = new Client(mock.address, { timeoutMs: 10_000, attemptTimeoutMs: 10_000 });
  const began = performance.now();
  await Promise.all(numbers(1300).map((number) => client.put(`row/${number}`, "x")));
  assert.ok(performance.now() - began > 12_000, "the last ones waited for longer than their time");
  client.close();
});

test("the only server of a cluster has all the time of a call", async (context) => {
  const mock = await startMock(context, { delayMs: 300, Members: { term: "1", members: [{ id: "1" }] } });
  const client = new Client(mock.address, { timeoutMs, attemptTimeoutMs: 100 });
  assert.equal(await client.put("a", "1"), 5n);
  client.close();
});

test("a server before 0.5.0 gets no call", async (context) => {
  const put = async (version) => {
    const mock = await startMock(context, { Members: { term: "1", members: [{ id: "1" }, { id: "2", version }] } });
    const client = new Client(mock.address, { timeoutMs });
    context.after(() => client.close());
    const outcome = await client.put("a", "1").catch((error) => error);
    return { outcome, methods: new Set(mock.requests.map(({ method }) => method)) };
  };
  for (const version of ["0.1.0", "0.4.0"]) {
    const { outcome: { name, code, isFinal, reason }, methods } = await put(version);
    assert.deepEqual([name, code, isFinal, [...methods]], ["NotApplied", "UNSUPPORTED", true, ["Members"]]);
    assert.ok(reason.endsWith(`the server runs raftmap ${version}: upgrade it to 0.5.0 or later`), reason);
  }
  for (const version of ["0.5.0", "0.10.0", "1.0.0"]) assert.equal((await put(version)).outcome, 5n);
});

test("a call that waits in the client's queue fails when no server answers", async (context) => {
  const mock = await startMock(context, { Get: undefined });
  const client = new Client(mock.address, { timeoutMs });
  const others = numbers(200).map(() => client.get("a").catch(() => {}));
  const error = { name: "NotApplied", message: /^200 other calls .* no server has answered any for 100 ms$/ };
  await assert.rejects(client.get("a", { timeoutMs: 100 }), error);
  await assert.rejects(client.get("a", { signal: AbortSignal.abort() }), /aborted/);
  client.close();
  await Promise.all(others);
});

test("what asks for nothing is answered without a server", async () => {
  const client = new Client("127.0.0.1:1", { timeoutMs: 1 });
  assert.deepEqual(await client.getMany([]), []);
  assert.deepEqual(await client.putMany([]), { revision: 0n, previous: [] });
  assert.deepEqual(await client.deleteMany([]), { revision: 0n, deleted: 0, previous: [] });
  assert.deepEqual(await client.transact([], []), { succeeded: true, revision: 0n, entries: [], results: [] });
  await assert.rejects(client.getMany([], { tmeoutMs: 5 }), TypeError);
  client.close();
  await assert.rejects(client.getMany([]), /closed/);
});

test("a watch that reaches no server says so, also later, and can continue", async (context) => {
  const pages = [{ through: "5", reset: true }, { through: "7", changes: [{ cause: "PUT", revision: "7", entry: { key: "YQ==" } }] }];
  const asked = [];
  const answer = (/** @type {any} */ request) => {
    asked.push(request.after);
    return pages[asked.length - 1];
  };
  const client = new Client("127.0.0.1:1", { timeoutMs: 300, attemptTimeoutMs: 300 });
  const nobody = client.watch("a");
  for (let loop = 0; loop < 2; loop++) await assert.rejects(nobody.next(), { name: "NotApplied", isFinal: false });

  const mock = await startMock(context, { WatchPage: answer });
  const cutOff = new Client(mock.address, { timeoutMs: 1000, attemptTimeoutMs: 300 });
  const watch = cutOff.watch("a");
  assert.equal((await watch.next()).value?.revision, 5n);
  mock.close();
  await assert.rejects(watch.next(), NotApplied);
  assert.equal(watch.revision, 5n);
  await watch.return();
  assert.deepEqual(await watch.next(), { done: true, value: undefined });
  for (const each of [client, cutOff]) each.close();
});
