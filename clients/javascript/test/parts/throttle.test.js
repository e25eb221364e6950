// Calls that wait for their turn.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextRound, setTimeout as sleep } from "node:timers/promises";
import { Turns } from "../../src/throttle.cjs";
import { Limit, Semaphore } from "../../src/waiting.cjs";

const endless = () => new Limit(Infinity, "stop");

/** Turns that are all taken. */
function taken() {
  const turns = new Turns();
  const share = turns.share(Infinity);
  assert.ok(turns.takeAtOnce(share));
  return { turns, share };
}

/** Reports an answer in each round of the event loop, for so long. @param {Turns} turns @param {number} ms */
async function answerFor(turns, ms) {
  let isOver = false;
  void sleep(ms).then(() => (isOver = true));
  while (!isOver) {
    turns.answered();
    await nextRound();
  }
}

/** The processor time to let 500 in from a queue of this length: the least of several tries. @param {number} length */
function microsToEnter(length) {
  const room = new Semaphore(0);
  const limit = endless();
  for (let count = 0; count < length; count++) void room.take(1, limit);
  return Math.min(...Array.from({ length: 8 }, () => {
    const before = process.cpuUsage();
    room.give(500);
    const { user, system } = process.cpuUsage(before);
    return user + system;
  }));
}

test("a turn costs the same, however many calls wait", () => {
  const [short, long] = [microsToEnter(4000), microsToEnter(40_000)];
  assert.ok(long < 5 * short + 1000, `${long} µs in a long queue, ${short} µs in a short one`);
});

test("calls get their turn in order, without those that left", async () => {
  const room = new Semaphore(0);
  const limits = [endless(), endless(), endless(), endless()];
  const entered = [];
  const calls = limits.map((limit, at) => room.take(1, limit).then(() => entered.push(at), () => {}));
  for (const at of [1, 3]) limits[at].stop(new Error("left"));
  await nextRound();
  room.give(3);
  await Promise.all(calls);
  assert.deepEqual(entered, [0, 2]);
  await room.take(1, endless());
  assert.equal(room.takeAtOnce(1), false);
});

test("calls that wait are not checked while the servers answer", async () => {
  const { turns, share } = taken();
  let reads = 0;
  const timeoutMs = {
    valueOf() {
      reads += 1;
      return 60_000;
    },
  };
  const call = turns.take(share, timeoutMs, endless());
  const before = reads;
  await answerFor(turns, 250);
  assert.equal(reads, before);
  turns.end(share);
  await call;
});

test("a call waits for longer than its timeout while the servers answer, and fails when they stop", async (context) => {
  // Nothing else keeps the process running.
  const running = setInterval(() => {}, 1000);
  context.after(() => clearInterval(running));
  const { turns, share } = taken();
  const [brief, patient] = [300, 60_000].map((timeoutMs) => turns.take(share, timeoutMs, endless()));
  assert.equal(await Promise.race([brief, answerFor(turns, 600).then(() => "waits")]), "waits");
  await assert.rejects(brief, /no server has answered any for 300 ms/);
  turns.end(share);
  await patient;
});
