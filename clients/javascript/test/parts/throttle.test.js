// Calls that wait in the throttle.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextRound, setTimeout as sleep } from "node:timers/promises";
import { Throttle } from "../../src/throttle.cjs";
import { Limit } from "../../src/waiting.cjs";

const endless = () => new Limit(Infinity, "stop");

/** A throttle that is full. */
function taken() {
  const throttle = new Throttle();
  const share = throttle.share(Infinity);
  assert.ok(throttle.takeAtOnce(share));
  return { throttle, share };
}

/** Reports an answer in each round of the event loop, for so long. @param {Throttle} throttle @param {number} ms */
async function answerFor(throttle, ms) {
  let isOver = false;
  void sleep(ms).then(() => (isOver = true));
  while (!isOver) {
    throttle.answered();
    await nextRound();
  }
}

/** The processor time to let 500 in from a queue of this length: the least of several tries. @param {number} length */
function microsToEnter(length) {
  const { throttle } = taken();
  const limit = endless();
  for (let count = 0; count < length; count++) void throttle.take(1, Infinity, limit);
  return Math.min(...Array.from({ length: 8 }, () => {
    const before = process.cpuUsage();
    throttle.end(500);
    const { user, system } = process.cpuUsage(before);
    return user + system;
  }));
}

test("an admission costs the same, however many calls wait", () => {
  const [short, long] = [microsToEnter(4000), microsToEnter(40_000)];
  assert.ok(long < 5 * short + 1000, `${long} µs in a long queue, ${short} µs in a short one`);
});

test("calls are admitted in order, without those that left", async () => {
  const { throttle } = taken();
  const limits = [endless(), endless(), endless(), endless()];
  const entered = [];
  const calls = limits.map((limit, at) => throttle.take(1, Infinity, limit).then(() => entered.push(at), () => {}));
  for (const at of [1, 3]) limits[at].stop(new Error("left"));
  await nextRound();
  throttle.end(3);
  await Promise.all(calls);
  assert.deepEqual(entered, [0, 2]);
  await throttle.take(1, Infinity, endless());
  assert.equal(throttle.takeAtOnce(1), false);
});

test("calls that wait are not checked while the servers answer", async () => {
  const { throttle, share } = taken();
  let reads = 0;
  const timeoutMs = {
    valueOf() {
      reads += 1;
      return 60_000;
    },
  };
  const call = throttle.take(share, timeoutMs, endless());
  const before = reads;
  await answerFor(throttle, 250);
  assert.equal(reads, before);
  throttle.end(share);
  await call;
});

test("a call waits for longer than its timeout while the servers answer, and fails when they stop", async (context) => {
  // Nothing else keeps the process running.
  const running = setInterval(() => {}, 1000);
  context.after(() => clearInterval(running));
  const { throttle, share } = taken();
  const [brief, patient] = [300, 60_000].map((timeoutMs) => throttle.take(share, timeoutMs, endless()));
  assert.equal(await Promise.race([brief, answerFor(throttle, 600).then(() => "waits")]), "waits");
  await assert.rejects(brief, /no server has answered any for 300 ms/);
  throttle.end(share);
  await patient;
});
