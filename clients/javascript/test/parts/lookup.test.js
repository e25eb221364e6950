// Lookups of host names.

import assert from "node:assert/strict";
import dns from "node:dns";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { promisify } from "node:util";
import { isLookingUp, lookup } from "../../src/network/lookup.cjs";

test("an answer serves until a newer one replaces it", async (context) => {
  /** @type {((error: Error | null, found?: object[]) => void)[]} */
  const pending = [];
  const running = setInterval(() => {}, 1000); // as a call keeps the process running
  context.after(() => clearInterval(running));
  context.mock.method(dns, "lookup", (/** @type {any[]} */ ...given) => pending.push(given[2]));
  const find = () => promisify(lookup)("kept.test", {});
  const answer = async (/** @type {string | undefined} */ address) => {
    while (pending.length === 0) await setImmediate();
    pending.shift()?.(address ? null : new Error("no name server"), [{ address, family: 4 }]);
    await setImmediate();
  };

  const first = find();
  assert.ok(isLookingUp("kept.test"));
  await answer("127.0.0.2");
  assert.equal(await first, "127.0.0.2");
  assert.equal(await find(), "127.0.0.2", "while a lookup runs");
  await answer(undefined);
  assert.equal(await find(), "127.0.0.2", "after it has failed");
  await answer("127.0.0.3");
  assert.equal(await find(), "127.0.0.3");
  await answer(undefined);
});
