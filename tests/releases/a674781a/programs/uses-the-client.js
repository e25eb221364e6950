// Uses what the JavaScript client gained in this release: typed maps. RAFTMAP_ENDPOINTS and the like are set.

import assert from "node:assert/strict";
import { createRequire } from "node:module";

const { Client } = createRequire(import.meta.url)("raftmap");
const client = Client.fromEnvironment();

const stock = client.typed("released-stock");
await stock.set("a", 3);
await stock.set("b", 1);
assert.equal(await stock.update("a", (count = 0) => count + 1), 4);
assert.equal(await stock.transact(["a", "b"], (counts) => counts.delete("b")), true);
await stock.set("c", 7, { ttlMs: 600000 });
assert.deepEqual(await stock.entries(), [["a", 4], ["c", 7]]);
assert.equal(await stock.size(), 2);

const carts = client.typed("released-carts", { keys: "number" });
for (const number of [10, -2, 9]) await carts.set(number, { items: ["tea"] });
assert.deepEqual(await carts.keys({ reverse: true }), [10, 9, -2]);
assert.deepEqual(await carts.get(10), { items: ["tea"] });
// The program exits without closing its client.
console.log("all of it works");
