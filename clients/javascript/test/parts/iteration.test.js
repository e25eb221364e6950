// Which pages a loop requests, and when.

import assert from "node:assert/strict";
import { performance } from "node:perf_hooks";
import { test } from "node:test";
import { setImmediate } from "node:timers";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Loop } from "../../src/loop.cjs";
import { scanOf } from "../../src/scan.cjs";
import { until } from "../servers.js";

/** An endless scan with two entries in each page. `steps` has the sizes of its further requests. */
function start() {
  const steps = [];
  const page = { entries: [1, 2].map(() => ({ key: btoa("a"), revision: "5" })) };
  let answered = 0;
  const stream = { send: (text) => steps.push(JSON.parse(text).pageBytes), close: () => steps.push("freed") };
  const requests = {
    open: async () => ({ stream, first: page, isPaced: true }),
    next: async () => (steps[answered++] === 0 ? {} : page),
    enter: () => () => {},
  };
  return { steps, scan: scanOf(() => new Loop({}, false, requests)) };
}

test("pages follow demand and grow, and a loop that ends early frees its scan", async () => {
  for (const [count, expected] of [[2, []], [3, [32 << 10, 256 << 10]], [7, [32 << 10, 256 << 10, 1 << 20, 1 << 20]]]) {
    const { steps, scan } = start();
    const seen = [];
    for await (const entry of scan) if (seen.push(entry) === count) break;
    assert.deepEqual(steps.filter(Boolean), [...expected, "freed"]);
  }
});

test("a slow loop reports its progress, and lets the event loop run even if its body is synchronous", async (context) => {
  let now = 0;
  context.mock.method(performance, "now", () => now);
  const { steps, scan } = start();
  let [seen, iterations] = [0, 0];
  for await (const entry of scan) {
    assert.deepEqual([entry.keyText, iterations], ["a", seen]);
    if (++seen === 4) break;
    setImmediate(() => (iterations += 1));
    now += 5000;
  }
  assert.deepEqual(steps, [0, 32 << 10, 256 << 10, 0, "freed"]);
});

test("an iterator that is dropped frees its scan", async () => {
  setFlagsFromString("--expose-gc");
  const { steps, scan } = start();
  await scan[Symbol.asyncIterator]().next();
  await until("the scan is freed", () => runInNewContext("gc()") ?? steps.includes("freed"));
});
