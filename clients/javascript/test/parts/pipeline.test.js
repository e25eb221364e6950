// Which stream carries a call, and when a stream ends.

import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Pipelines } from "../../src/network/pipeline.cjs";
import { envelope } from "../../src/network/protocol.cjs";
import { Limit } from "../../src/waiting.cjs";

class Stream extends EventEmitter {
  messages = [];
  isClosed = false;

  write(bytes) {
    this.messages.push(JSON.parse(bytes.subarray(5)).requests);
  }

  close() {
    this.isClosed = true;
  }

  answer(...tags) {
    this.emit("data", envelope(JSON.stringify({ responses: tags.map((tag) => ({ tag: `${tag}`, get: { tag } })) })));
  }
}

function start({ status = 200 } = {}) {
  const streams = [];
  const pipelines = new Pipelines(() => streams[streams.push(new Stream()) - 1]);
  const call = (limit = new Limit(Infinity, "stop"), request = "{}") => pipelines.call("Map/Get", request, 900, limit);
  assert.equal(call(), undefined, "the server has not accepted a stream yet");
  streams[0].emit("response", { ":status": status });
  return { streams, pipelines, call };
}

test("calls are sent alone if the server accepts no stream, or if they are large", () => {
  const refused = start({ status: 404 });
  assert.deepEqual([refused.call(), refused.streams.length], [undefined, 1]);
  assert.equal(start().call(undefined, JSON.stringify({ keys: ["a".repeat(40_000)] })), undefined);
});

test("a stream is used again only when all its calls have a response", async () => {
  const { streams, call } = start();
  const calls = [call(), call()];
  await nextTurn();
  assert.deepEqual(streams[0].messages, [[{ tag: 1, timeoutMs: 900, get: {} }, { tag: 2, timeoutMs: 900, get: {} }]]);
  streams[0].answer(2);
  void call();
  streams[0].answer(1);
  assert.deepEqual((await Promise.all(calls)).map(({ response }) => response.tag), [1, 2]);
  await nextTurn();
  void call();
  await nextTurn();
  assert.deepEqual(streams.map(({ messages }) => messages.length), [2, 1]);
});

test("a stream that owes a response to nobody is cancelled", async () => {
  const { streams, call } = start();
  const limit = new Limit(Infinity, "stop");
  const [left, stays] = [call(limit), call()];
  await nextTurn();
  limit.stop(new Error("enough"));
  await assert.rejects(left, /enough/);
  assert.equal(streams[0].isClosed, false);
  streams[0].answer(2);
  await stays;
  assert.equal(streams[0].isClosed, true);
});

test("a lost stream fails the calls that it sent, and returns the others", async () => {
  const { streams, call } = start();
  const sent = call();
  await nextTurn();
  const unsent = call();
  for (const stream of streams) stream.emit("close");
  await assert.rejects(sent, /lost/);
  assert.equal(await unsent, undefined);
});

test("a stream that the server refuses returns its calls, unless it has already run some", async () => {
  // A `Failure` with the outcome NOT_APPLIED and the code OVERLOADED.
  const details = [{ type: "raftmap.v1.Failure", value: Buffer.of(0x10, 1, 0x20, 3).toString("base64") }];
  const end = envelope(JSON.stringify({ error: { message: "too many streams", details } })).fill(2, 0, 1);
  const { streams, call } = start();
  const [first, second] = [call(), call()];
  await nextTurn();
  const refused = call();
  await nextTurn();
  streams[1].emit("data", end);
  assert.equal(await refused, undefined);
  streams[0].answer(1);
  streams[0].emit("data", end);
  assert.ok((await first).response);
  await assert.rejects(second, /too many streams/);
});

test("the time of a call starts again while a large response arrives", async () => {
  const { streams, call } = start();
  let restarts = 0;
  const sent = call(Object.assign(new Limit(Infinity, "stop"), { restart: () => (restarts += 1) }));
  await nextTurn();
  const bytes = envelope('{"responses":[{"tag":"1","get":{}}]}');
  for (const piece of [bytes.subarray(0, 10), bytes.subarray(10, 20), bytes.subarray(20)]) streams[0].emit("data", piece);
  assert.deepEqual([(await sent).response, restarts], [{}, 2]);
});

test("a connection that is closing keeps no stream, but its calls finish", async () => {
  const { streams, pipelines, call } = start();
  for (let iteration = 0; iteration < 2; iteration += 1) {
    void call();
    await nextTurn();
  }
  streams[0].answer(1);
  pipelines.end();
  assert.deepEqual([streams.map(({ isClosed }) => isClosed), call()], [[true, false], undefined]);
  streams[1].answer(1);
  assert.equal(streams[1].isClosed, true);
});

test("a timeout just after its response does not touch the next call with that tag", async () => {
  const { streams, call } = start();
  const limit = new Limit(Infinity, "stop");
  void call(limit);
  await nextTurn();
  streams[0].answer(1);
  const next = call();
  limit.stop(new Error("late"));
  await nextTurn();
  assert.equal(streams[0].messages.length, 2);
  streams[0].answer(1);
  assert.ok((await next).response);
});
