// Ranges and additions in transactions, and transactions under a lock. tests/conformance checks what they store.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, DecodeError, OutcomeUnknown } from "raftmap";
import { Cluster, until, whileBusy } from "./servers.js";

const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const [client, other] = [connect({ after }), connect({ after })];
const log = client.typed("log");

const times = (length, call) => Array.from({ length }, (_, at) => call(at));

function connect(context, addresses = cluster.addresses) {
  const connected = new Client(addresses, { timeoutMs: 60_000 });
  context.after(() => connected.close());
  return connected;
}

let maps = 0;
/** A new map with the keys and values 0, 10, 20 and so on, as the two clients see it. */
async function tens(count) {
  const name = `tens-${maps++}`;
  const [map, rival] = [client, other].map((each) => each.typed(name, { keys: "number" }));
  for (let from = 0; from < count; from += 5000) await map.setMany(times(Math.min(5000, count - from), (at) => [10 * (from + at), 10 * (from + at)]));
  return [map, rival];
}

/** The results of each run of a function that reads, and then writes after another client has. */
async function runsOf(read, meanwhile) {
  const runs = [];
  await client.transact(async (tx) => {
    if (runs.push(await read(tx)) === 1) await meanwhile();
    tx.set(log, "last", 1);
  });
  return runs;
}

test("a function runs again only if the part that it has read changes", async () => {
  const swap = (rival, key) => other.transact((tx) => tx.delete(rival, key) ?? tx.set(rival, key + 1, 0));
  const middle = { start: 10, end: 40 };
  for (const [read, write, expected] of [
    [(tx, map) => tx.keys(map, middle), (rival) => rival.set(15, 0), [[10, 20, 30], [10, 15, 20, 30]]],
    [(tx, map) => tx.keys(map, middle), (rival) => rival.delete(30), [[10, 20, 30], [10, 20]]],
    [(tx, map) => tx.keys(map, middle), (rival) => swap(rival, 20), [[10, 20, 30], [10, 21, 30]]],
    [(tx, map) => tx.values(map, middle), (rival) => rival.set(20, 0), [[10, 20, 30], [10, 0, 30]]],
    [(tx, map) => tx.keys(map, middle), (rival) => rival.setMany([[9, 0], [40, 0]]), [[10, 20, 30]]],
    [(tx, map) => tx.keys(map, { limit: 2 }), (rival) => rival.set(11, 0), [[0, 10]]],
    [(tx, map) => tx.keys(map, { limit: 2 }), (rival) => rival.set(9, 0), [[0, 10], [0, 9]]],
    [(tx, map) => tx.keys(map, { limit: 1, reverse: true }), (rival) => rival.set(39, 0), [[40]]],
    [(tx, map) => tx.keys(map, { limit: 1, reverse: true }), (rival) => rival.set(41, 0), [[40], [41]]],
    [(tx, map) => tx.set(map, 5, 0) ?? tx.keys(map, { limit: 2 }), (rival) => rival.set(10, 0), [[0, 5]]],
    [(tx, map) => tx.size(map), (rival) => swap(rival, 20), [5]],
    [(tx, map) => tx.size(map), (rival) => rival.delete(20), [5, 4]],
    [(tx, map) => tx.size(map, { limit: 2 }), (rival) => rival.delete(20), [2]],
    [(tx, map) => tx.set(map, 5, 0) ?? tx.size(map), (rival) => swap(rival, 20), [6]],
    [(tx, map) => tx.set(map, 21, 0) ?? tx.size(map), (rival) => swap(rival, 20), [6, 5]],
    [(tx, map) => tx.deleteRange(map, middle), (rival) => rival.set(15, 0), [3, 4]],
    [(tx, map) => tx.add(map, 10, 1), (rival) => rival.set(10, 0), [undefined]],
  ]) {
    const [map, rival] = await tens(5);
    assert.deepEqual(await runsOf((tx) => read(tx, map), () => write(rival)), expected, `${read}, ${write}`);
  }
});

test("a function never sees a mix of two states, in any order of pages, counts and keys", async () => {
  const reads = [
    async (tx, map) => (await tx.get(map, 0)) === undefined,
    async (tx, map) => (await tx.size(map, { end: 1 })) === 0,
    async (tx, map) => (await tx.keys(map, { start: 5, end: 6 })).length === 1,
    async (tx, map) => await tx.has(map, 5),
  ];
  for (const [first, second] of reads.flatMap((one) => reads.map((two) => [one, two]))) {
    const [map, rival] = await tens(1);
    let runs = 0;
    await client.transact(async (tx) => {
      const hasMoved = await first(tx, map);
      if (runs++ === 0) await other.transact((inner) => inner.move(rival, 0, rival, 5));
      assert.equal(await second(tx, map), hasMoved, `${first}, ${second}`);
    });
  }
  const [map, rival] = await tens(600);
  const sums = [];
  await client.transact(async (tx) => {
    const run = sums.push(0) - 1;
    for await (const value of tx.values(map)) {
      if (run === 0 && value === 0) await rival.setMany([[0, 5990], [5990, 0]]);
      sums[run] += value;
    }
  });
  assert.deepEqual(sums, [5 * 255 * 256, 5 * 599 * 600]);
});

test("a loop skips the keys that its body inserts or deletes, and sees the values that it sets", async () => {
  const [map] = await tens(300);
  const seen = [];
  await client.transact((tx) => tx.forEach(map, (value, key) => {
    seen.push(value);
    tx.set(map, key + 5000, 0);
    if (key > 0) return;
    for (const deleted of [10, 2980]) tx.delete(map, deleted);
    tx.set(map, 20, -1);
    tx.add(map, 2990, 1);
  }));
  assert.deepEqual([seen.length, seen.slice(0, 3), seen.slice(-2), await map.get(2990)], [298, [0, -1, 30], [2970, 2991], 2991]);
});

test("a transaction lists more keys than a request can name, and changes one of them in place", async () => {
  const many = client.typed("many", { keys: ["string", "number"] });
  for (let from = 0; from < 15_000; from += 5000) await many.setMany(times(5000, (at) => [["a", from + at], { n: 0 }]));
  await many.set(["ab", 0], { n: 0 });
  let runs = 0;
  const count = await client.transact(async (tx) => {
    let seen = 0;
    for await (const [[, number], value] of tx.entries(many, { prefix: ["a"] })) {
      seen += 1;
      if (number === 7) value.n += 1;
    }
    if (runs++ < 2) await other.map("many").put("a 00000000000000000008", "{}");
    return seen;
  });
  assert.deepEqual([count, runs, await many.get(["a", 7]), await many.size({ limit: 3 })], [15_000, 3, { n: 1 }, 3]);
});

test("a count sees any number of own writes", async () => {
  const [map] = await tens(10);
  const counts = await client.transact(async (tx) => {
    for (let key = 0; key < 1200; key += 1) tx.set(map, key, 0);
    return [await tx.size(map), await tx.size(map, { end: 50 }), await tx.size(map, { start: 5, end: 5 }), await tx.size(map, { limit: 0 })];
  });
  assert.deepEqual(counts, [1200, 50, 0, 0]);
});

test("steps on ranges keep their order without await, and no write is lost", async () => {
  const [map] = await tens(3);
  await client.transact((tx) => {
    tx.deleteRange(map, { start: 10 });
    tx.set(map, 20, 1);
  });
  await assert.rejects(client.transact((tx) => void tx.forEach(map, (_, key) => tx.delete(map, key))), /await everything/);
  await assert.rejects(client.transact(async (tx) => {
    await new Promise((entered) => tx.forEach(map, () => entered() ?? new Promise(() => {})));
    tx.delete(map, 0);
  }), /await everything/);
  const { late } = await client.transact((tx) => ({ late: tx.keys(map) }));
  await assert.rejects(async () => await late, /after the function/);
  assert.deepEqual(await map.entries(), [[0, 0], [20, 1]]);
});

test("a key of another type fails a listing, but can be counted and deleted", async () => {
  await client.map("mixed").put("text", "1");
  const map = client.typed("mixed", { keys: "number" });
  await client.transact(async (tx) => {
    await assert.rejects(async () => await tx.keys(map), DecodeError);
    assert.deepEqual([await tx.size(map), await tx.deleteRange(map, {})], [1, 1]);
  });
  assert.equal(await map.size(), 0);
});

test("heavy writes cause no second run outside of what was read, and do not starve a function inside", async (context) => {
  const [map, rival] = await tens(5);
  let writes = 0;
  const writers = times(4, () => () => rival.set(100 + (writes++ % 50), 0));
  const runsAt = async (options) => {
    let runs = 0;
    await client.transact(async (tx) => {
      runs += 1;
      const before = writes;
      await tx.keys(map, options);
      // In a turn, the writers wait.
      if (runs < 3) await until("others have written", () => writes > before + 20);
      tx.set(log, context.name, await tx.has(log, "absent"));
    });
    return runs;
  };
  await whileBusy(writers, async () => assert.deepEqual([await runsAt({ end: 100 }), await runsAt({ limit: 5 }), await runsAt({})], [1, 1, 3]));
});

test("an addition to something else than a whole number writes nothing", async () => {
  await log.set("text", "1");
  const add = (tx) => tx.set(log, "beside", 1) ?? tx.add(log, "text", 1);
  await assert.rejects(client.transact(add), { name: "NotApplied", code: "NOT_A_NUMBER" });
  await assert.rejects(client.transact((tx) => add(tx) ?? tx.get(log, "text").catch(() => {})), { name: "TypeError", message: /cannot add to "text"/ });
  await assert.rejects(client.transact((tx) => tx.add(log, "", 1)), { code: "INVALID" });
  assert.equal(await log.has("beside"), false);
});

test("400 orders of one item run once each, even beside updates of its stock", async () => {
  const parse = (count) => (count >= 0 ? count : assert.fail("negative"));
  const [stock, orders] = [client.typed("stock", { parse }), client.typed("orders", { keys: "number" })];
  await stock.set("tea", 1000);
  let runs = 0;
  await Promise.all(times(400, (number) => Promise.all([
    stock.update("tea", (count) => count + 2),
    client.transact((tx) => {
      runs += 1;
      tx.add(stock, "tea", -1);
      tx.set(orders, number, "tea");
    }),
  ])));
  assert.deepEqual([runs, await stock.get("tea"), await orders.size()], [400, 1400, 400]);
});

test("a transaction under a lock commits only while the lock is held", async () => {
  const locks = client.map("locks");
  const lost = { name: "NotApplied", isFinal: true, message: /the lock "job" is lost/ };
  for (const [rest, lose] of [
    [(tx) => tx.set(log, "job", 2), () => other.map("locks").delete("job")],
    [(tx) => tx.get(log, "job"), () => other.map("locks").put("job", "another holder", { ttlMs: 1 })],
    [(tx) => tx.size(log).then(() => tx.add(log, "job", 1)), () => other.map("locks").delete("job")],
  ]) {
    const lock = await locks.lock("job", { ttlMs: 600_000 });
    assert.equal(await lock.transact((tx) => tx.set(log, "job", 1) ?? "done"), "done");
    let runs = 0;
    await assert.rejects(lock.transact(async (tx) => {
      runs += 1;
      await lose();
      await rest(tx);
    }), lost);
    await assert.rejects(lock.transact(() => (runs += 1)), lost);
    assert.deepEqual([runs, lock.isLost, await log.get("job")], [1, true, 1]);
  }
  const lock = await locks.lock("job");
  const hanging = assert.rejects(lock.transact(() => new Promise(() => {})), lost);
  await lock.release();
  await hanging;
});

test("a lock is renewed during the turn of its transaction, even if that reads the lock's key", async () => {
  const [lock, map, rival] = [await client.map("fenced").lock("m", { ttlMs: 4500 }), client.typed("fenced"), other.map("fenced")];
  let runs = 0;
  await lock.transact(async (tx) => {
    await Promise.all([tx.keys(map, { start: "1" }), tx.has(map, "m")]);
    if (++runs < 3) {
      await rival.put(`${runs}`, "1");
    } else {
      const { expiresAtMs } = await rival.get("m");
      await until("the lock is renewed", async () => lock.isLost || (await rival.get("m")).expiresAtMs > expiresAtMs);
    }
    tx.set(log, "fenced", runs);
  });
  assert.deepEqual([await log.get("fenced"), lock.isLost], [3, false]);
  await lock.release();
});

test("64 callers book overlapping hours while leaders are killed: none overlap, and all finish", async (context) => {
  const three = await Cluster.start(context, { insecure: true });
  const desks = times(8, () => connect(context, three.addresses));
  const bookingsOf = (desk) => desk.typed("bookings", { keys: ["number", "number"] });
  const booked = [];
  let finished = 0;
  const book = async (guest, day) => {
    const [desk, begins] = [desks[guest % 8], (guest * 37) % 640];
    const bookings = bookingsOf(desk);
    // After an unknown outcome, the next transaction finds the guest's own booking.
    const isBooked = await desk.transact(async (tx) => {
      const overlapping = await tx.values(bookings, { after: [day, begins - 60], end: [day, begins + 60] });
      if (overlapping.length > 0) return overlapping.includes(guest);
      await sleep(5); // lets others read meanwhile
      tx.set(bookings, [day, begins], guest);
      return true;
    }).catch((error) => (error instanceof OutcomeUnknown ? undefined : Promise.reject(error)));
    if (isBooked === undefined) return await book(guest, day);
    if (isBooked) booked.push(`${[day, begins]}: ${guest}`);
    finished += 1;
  };
  for (const firstDay of [0, 3, 6]) {
    const [before, leader] = [booked.length, await three.leader()];
    const killed = until("guests have booked", () => booked.length > before).then(() => three.kill(leader));
    await Promise.all([killed, ...times(64, async (guest) => {
      for (let day = firstDay; day < firstDay + 3; day += 1) await book(guest, day);
    })]);
    await three.revive(leader);
  }
  const stored = await bookingsOf(desks[0]).entries();
  assert.deepEqual([finished, stored.map(([key, guest]) => `${key}: ${guest}`).sort()], [64 * 9, booked.sort()]);
  const minutes = stored.map(([[day, begins]]) => day * 1440 + begins);
  assert.deepEqual(minutes.filter((minute, at) => minute - minutes[at - 1] < 60), []);
  assert.ok(stored.length >= 9 * 6);
});

test("a map deletes a range atomically, beside a busy writer", async () => {
  const [map, rival] = [client, other].map((one) => one.typed("carts"));
  await map.setMany(times(5000, (at) => [`ann/item-${at}`, 1]));
  await map.set("ann/total", 5000);
  const addItem = async () => {
    await until("the deletion shows", async () => !await rival.has("ann/item-0"));
    await rival.setMany([["ann/new", 1], ["ann/total", 1]]);
  };
  await Promise.all([whileBusy([() => rival.set("ann/busy", 1)], () => map.deleteRange({ prefix: "ann/" })), addItem()]);
  assert.deepEqual(await map.keys({ after: "ann/busy" }), ["ann/new", "ann/total"]);
});

test("a range that does not fit one request is refused as a whole, and deleted with a limit", async () => {
  const map = client.typed("backlog", { keys: "number" });
  for (const first of [0, 6000]) await map.setMany(times(6000, (at) => [first + at, 1]));
  const refusal = { name: "NotApplied", code: "TOO_LARGE", message: /pass a limit, such as \{ limit: 1000 \}, and repeat the call until it returns 0/ };
  await assert.rejects(map.deleteRange({ start: 0 }), refusal);
  await assert.rejects(client.transact((tx) => tx.deleteRange(map, {})), refusal);
  assert.deepEqual([await map.deleteRange({ start: 0, end: undefined }, { limit: 2000 }), await map.deleteRange({ start: 0 })], [2000, 10_000]);
  for (let at = 0; at < 5; at += 1) await client.map("backlog").put(`large ${at}`, Buffer.alloc(1 << 20));
  assert.equal(await client.typed("backlog").deleteRange({ prefix: "large" }), 5);
});
