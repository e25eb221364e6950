// Time limits, which get their timer late, and the list that holds them until then.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import process from "node:process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { List } from "../../src/list.cjs";

const WAITING = fileURLToPath(new URL("../../src/waiting.cjs", import.meta.url));

/** What a program prints before it exits by itself. `limit` makes one that prints its name when it is over. */
async function printed(program) {
  const prelude = `
    const { Limit } = require(${JSON.stringify(WAITING)});
    function limit(name, ms) {
      const [began, made] = [performance.now(), new Limit(ms, "stop")];
      made.onStop(() => console.log(performance.now() - began < ms ? "early" : name));
      return made;
    }`;
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", prelude + program], { timeout: 30_000 });
  return stdout.split("\n").filter(Boolean);
}

test("a list keeps its order, whatever is deleted, and however often", () => {
  const list = new List();
  const [a, b, c, d, e] = [..."abcde"].map((value) => list.add(value));
  for (const item of [c, a, e, c, a, e]) list.delete(item);
  const f = list.add("f");
  assert.deepEqual(list.values(), ["b", "d", "f"]);
  for (const item of [b, f, d]) list.delete(item);
  assert.deepEqual(list.values(), []);
});

test("a held limit keeps the process running until its time is over", async () => {
  assert.deepEqual(await printed(`limit("short", 10).hold()`), ["short"]);
  assert.deepEqual(await printed(`limit("long", 200).hold(); limit("ended", 100).hold().end()`), ["long"]);
  assert.deepEqual(await printed(`const one = limit("restarted", 200).hold(); setTimeout(() => one.restart(), 100)`), ["restarted"]);
});

test("a limit that has ended, or is not held, lets the process exit", async () => {
  const program = `
    limit("not held", 60_000);
    limit("ended early", 60_000).hold().end();
    const late = limit("ended late", 60_000).hold();
    setTimeout(() => (late.end(), late.restart()), 200);`;
  assert.deepEqual(await printed(program), []);
});

test("limits that ran out while the process was busy end in the order of their deadlines", async () => {
  const program = `limit("call", 500).hold(); limit("attempt", 100); for (const end = performance.now() + 600; performance.now() < end; );`;
  assert.deepEqual(await printed(program), ["attempt", "call"]);
});
