// What updates do when servers do not answer, are old, or always report a conflict.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { NotApplied } from "../../src/errors.cjs";
import { Client } from "../../src/index.js";
import { Coding } from "../../src/typed/coding.cjs";
import { KeyTurns } from "../../src/typed/key-turns.cjs";
import { endsSeries, transact } from "../../src/typed/updates.cjs";
import { startMock } from "./mock.js";

const increment = (count = 0) => count + 1;

test("series of attempts get longer", () => {
  assert.deepEqual(Array.from({ length: 20 }, (_, at) => at + 1).filter(endsSeries), [2, 5, 9, 14, 20]);
});

test("calls for the same keys in another order do not block each other, and leave nothing behind", async () => {
  const turns = new KeyTurns();
  const ran = [];
  const run = (map, keys) => turns.run(map, keys, { timeoutMs: 60_000 }, async () => {
    ran.push(`${map}:${keys}`);
    await nextTurn();
  });
  await Promise.all([run("m", ["a"]), run("m", ["a", "b"]), run("m", ["b", "a"]), run("n", ["a"])]);
  assert.deepEqual([ran, turns.size], [["m:a", "n:a", "m:a,b", "m:b,a"], 0]);
});

test("conflicts that last for the timeout end as not applied", async () => {
  const client = { getMany: async () => [undefined], transact: () => nextTurn({ succeeded: false, entries: [undefined] }) };
  const source = { client, pin: () => ({ client }), name: "stock", timeoutMs: 50, turns: new KeyTurns() };
  const error = { name: "NotApplied", isFinal: false, message: /other writers kept changing "a" in the map "stock"/ };
  await assert.rejects(transact(source, new Coding("stock", {}), ["a"], (values) => values.set("a", 1), {}), error);
});

test("a server that knows no conditions on the expiry gets none", async () => {
  const sent = [];
  const client = {
    getMany: async () => [{ value: Buffer.from("1"), revision: 5n }],
    async transact(conditions) {
      sent.push(conditions.length);
      if (conditions.some((condition) => "expiresAtMs" in condition)) throw new NotApplied({ code: "INVALID", field: "conditions.expected" });
      return { succeeded: true };
    },
  };
  const source = { client, pin: () => ({ client }), name: "", timeoutMs: 60_000, turns: new KeyTurns() };
  await transact(source, new Coding("", {}), ["a"], (values) => values.clear(), {});
  assert.deepEqual(sent, [2, 1]);
});

test("updates that wait while no write is answered fail together, not one timeout after the other", async (context) => {
  const mock = await startMock(context, { Txn: undefined });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  await client.put("a", "1");
  const results = await Promise.allSettled(Array.from({ length: 100 }, () => client.typed("").update("a", increment, { timeoutMs: 300 })));
  assert.ok(results.every(({ status }) => status === "rejected"));
  assert.match(`${results.at(-1).reason}`, /^NotApplied: .*earlier updates of the same keys/);
});
