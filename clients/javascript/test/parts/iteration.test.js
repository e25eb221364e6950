// The iteration of a typed map streams.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Scan } from "../../src/scan.cjs";
import { Coding } from "../../src/typed/coding.cjs";
import { TypedMap } from "../../src/typed/map.cjs";

test("a loop loads only the pages that it needs, and frees its scan when it ends early", async () => {
  const steps = [];
  async function* pages() {
    try {
      for (const value of ["1", "2", "no JSON", "4"]) {
        steps.push(value);
        yield { entries: [{ key: btoa("a"), value: btoa(value), revision: "5" }] };
      }
    } finally {
      steps.push("freed");
    }
  }
  const map = new TypedMap({ client: { scan: () => new Scan(pages) } }, new Coding("m", {}));
  for await (const [, value] of map) if (value === 2) break;
  assert.deepEqual(steps.splice(0), ["1", "2", "freed"]);
  await assert.rejects(map.forEach(() => {}), { name: "DecodeError" });
  assert.deepEqual(steps, ["1", "2", "no JSON", "freed"]);
});
