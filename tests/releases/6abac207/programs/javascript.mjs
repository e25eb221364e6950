import { Client } from "raftmap"; // or: const { Client } = require("raftmap");

const client = Client.fromEnvironment();
const stock = client.typed("stock"); // in TypeScript: client.typed<number>("stock")

await stock.set("apples", 3);
await stock.update("apples", (count = 0) => count + 1); // atomic, and applied once
console.log(await stock.get("apples")); // 4

const visits = client.typed("visits", { parse: ({ at }) => ({ at: new Date(at) }) });
await visits.set("ann", { at: new Date(0) });
console.log((await visits.get("ann")).at.getUTCFullYear()); // 1970

const bookings = client.typed("bookings", { keys: ["string", "string", "number"] });
await bookings.setMany([[["hall", "2027-01-05", 600], "ann"], [["hall", "2027-01-05", 90], "bob"]]);
console.log(await bookings.values({ prefix: ["hall", "2027-01-05"] })); // [ 'bob', 'ann' ]

const carts = client.typed("carts");
console.log(await carts.update("ann", (items = []) => [...items, "apples"])); // [ 'apples' ]

const sales = client.typed("sales", { keys: "number" });

const number = await client.transact(async (tx) => {
  const count = await tx.get(stock, "apples");
  if (!count) throw new Error("sold out"); // nothing is written
  const [last = 0] = await tx.keys(sales, { reverse: true, limit: 1 });
  tx.set(stock, "apples", count - 1);
  tx.set(sales, last + 1, "apples");
  return last + 1;
});
console.log(number, await stock.get("apples")); // 1 3

const orders = client.typed("orders", { keys: "number" });
for (const id of [9, 10, 200]) await orders.set(id, { paid: id < 100 });

for await (const [id, order] of orders.range({ start: 10, end: 200 })) console.log(id, order); // 10 { paid: true }
console.log(await orders.keys({ reverse: true, limit: 2 })); // [ 200, 10 ]

const events = client.typed("events");
const isNew = await events.setIfAbsent("payment-17", "received", { ttlMs: 86_400_000 });
console.log(isNew, Math.round(await events.ttlMs("payment-17") / 3_600_000)); // true 24

import { NotApplied, OutcomeUnknown } from "raftmap";

try {
  await stock.update("pears", (count = 0) => count + 5, { timeoutMs: 30_000 });
} catch (error) {
  if (error instanceof NotApplied) console.error("nothing was written"); // repeat it, unless error.isFinal
  else if (error instanceof OutcomeUnknown) console.error("it may have been written"); // read before you repeat it
  else throw error;
}

const copy = new Map();
for await (const { reset, changes } of stock.watch({ prefix: "pears" })) {
  if (reset) copy.clear();
  for (const { key, value } of changes) value === undefined ? copy.delete(key) : copy.set(key, value);
  break; // without this, the loop waits for the next change
}
console.log(copy.get("pears")); // 5

const config = client.typed("config");
const current = await config.mirror();
await config.set("color", "blue");
await current.changed(); // waits for the next change
console.log(current.get("color")); // blue
current.close(); // until then, it keeps the process running

const lock = await client.lock("lock/billing", { waitMs: 5000 });
try {
  await lock.transact((tx) => tx.set(client.typed("invoices"), "2027-01", 4200));
} finally {
  await lock.release();
}

import { absent, hasRevision, put } from "raftmap";

const revision = await client.put("purse/ann", "50");
const { succeeded } = await client.transact(
  [hasRevision("purse/ann", revision), absent("purse/bob")],
  [put("purse/ann", "40"), put("purse/bob", "10")],
);
console.log(succeeded, (await client.scan("purse/")).map((entry) => entry.valueText)); // true [ '40', '10' ]
