// Transactions that wait, and locks.

import assert from "node:assert/strict";
import os from "node:os";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, NotApplied, NotFree, add, del, exists, get, put } from "raftmap";
import { startProxy } from "./proxy.js";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;
const AT_ONCE_MS = 15_000; // a server that is not woken answers after 20 s
const cluster = await Cluster.start({ after }, { insecure: true });
const clients = [0, 1].map(() => new Client(cluster.addresses, { timeoutMs, attemptTimeoutMs: AT_ONCE_MS }));
const [client, other] = clients;
after(() => clients.forEach((one) => one.close()));

/** A client that the test closes. */
const clientOf = (context, endpoints, options = {}) => {
  const one = new Client(endpoints, { timeoutMs, ...options });
  context.after(() => one.close());
  return one;
};

/** What `work` returns, which must not take as long as an answer that nothing has woken. */
async function atOnce(work) {
  const began = performance.now();
  const result = await work;
  assert.ok(performance.now() < began + AT_ONCE_MS, "it took too long");
  return result;
}

test("a transaction that waits runs as soon as its conditions hold", async () => {
  const take = (waitMs) => client.transact([exists("job")], [get("job"), del("job")], [], { waitMs });
  assert.equal((await take(0)).succeeded, false);
  const began = performance.now();
  assert.equal((await take(300)).succeeded, false);
  assert.ok(performance.now() >= began + 300);

  let isDone = false;
  const taken = take(Infinity).finally(() => (isDone = true));
  await client.get("job"); // behind it on the same connection
  assert.equal(isDone, false);
  await other.put("job", "1");
  const { succeeded, entries } = await atOnce(taken);
  assert.deepEqual([succeeded, entries[0].valueText], [true, "1"]);

  const abort = new AbortController();
  const why = new Error("enough");
  const given = client.transact([exists("job")], [del("job")], [], { waitMs: Infinity, signal: abort.signal });
  setImmediate(() => abort.abort(why)); // it is sent at once
  await assert.rejects(given, (error) => error instanceof NotApplied && error.cause === why && error.attempts === 1);

  await assert.rejects(client.transact([exists("job")], [], [get("job")], { waitMs: 1 }), TypeError);
  await assert.rejects(take(-1), RangeError);
});

test("hundreds of transactions can wait while other calls go on", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const client = clientOf(context, alone.addresses);
  const takeAll = () => Promise.all(Array.from({ length: 300 }, () => client.transact([exists("gate")], [get("gate")], [], { waitMs: timeoutMs })));
  await client.put("gate", "open");
  await takeAll(); // their sessions are open from now on
  await client.delete("gate");
  const taken = takeAll();
  await new Promise(setImmediate); // they are sent at once
  await atOnce(client.put("gate", "open"));
  assert.ok((await atOnce(taken)).every(({ succeeded }) => succeeded));
});

test("a transaction that waited is applied once, and its result returned at once, if the response is lost", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const proxy = await startProxy(context, alone.addresses[0]);
  const far = clientOf(context, proxy.address, { discover: false, attemptTimeoutMs: AT_ONCE_MS });
  const near = clientOf(context, alone.addresses);
  for (const [job, isAborted] of [["1", false], ["2", true]]) {
    const abort = new AbortController();
    const taken = far.transact([exists(job)], [del(job), add("taken", 1)], [], { waitMs: Infinity, signal: abort.signal });
    await until("it waits", () => proxy.hasPassed(`"key":"${btoa(job)}","exists":true`));
    await near.get(job); // connected by now, it is fast below
    proxy.withhold();
    await near.put(job, "");
    await until("the job is taken", async () => !(await near.get(job)));
    proxy.cut();
    if (isAborted) abort.abort();
    assert.equal((await atOnce(taken)).succeeded, true);
    assert.equal((await near.get("taken")).valueText, job);
  }
});

test("a lock has one holder at a time, whose token is higher than those before", async () => {
  const tokens = [];
  let holders = 0;
  const work = async (one) => {
    for (let rounds = 0; rounds < 10; rounds += 1) {
      const lock = await one.lock("lock/shared");
      holders += 1;
      assert.equal(holders, 1);
      const { succeeded } = await lock.transact([put("shared", `${lock.token}`)]);
      assert.deepEqual([succeeded, lock.isLost], [true, false]);
      tokens.push(lock.token);
      holders -= 1;
      await lock.release();
    }
  };
  await Promise.all(clients.map(work));
  assert.equal(tokens.length, 20);
  assert.ok(tokens.every((token, at) => at === 0 || token > tokens[at - 1]), `${tokens}`);
});

test("a lock that is not free is refused in time", async () => {
  const lock = await client.lock("lock/taken", { value: "ann" });
  assert.equal((await other.get("lock/taken")).valueText, "ann");
  for (const waitMs of [0, 200]) {
    await assert.rejects(other.lock("lock/taken", { waitMs }), (error) => error instanceof NotFree && error.reason.includes('"lock/taken" is locked'));
  }
  await lock[Symbol.asyncDispose]();
  await (await other.lock("lock/taken", { waitMs: 0 })).release();
});

test("a leader is renewed for as long as it leads, and followed by who waits", async () => {
  const ttlMs = 6000;
  const leader = await client.lead("leader", "ann", { ttlMs });
  const next = other.lead("leader", "bob", { ttlMs });
  const ends = new Set();
  await until("the key has outlived its time several times", async () => {
    const entry = await client.get("leader");
    assert.deepEqual([entry.valueText, entry.revision], ["ann", leader.token]);
    return ends.add(entry.expiresAtMs).size > 4;
  });
  await leader.release();
  const follower = await next;
  assert.ok(follower.token > leader.token);
  assert.deepEqual([follower.isLost, (await client.get("leader")).valueText], [false, "bob"]);
  assert.deepEqual([leader.isLost, (await leader.transact([put("led", "")])).succeeded], [false, false]);
  await follower.release();
});

test("a holder that cannot reach the servers knows that the lock is lost before others have it", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const proxy = await startProxy(context, alone.addresses[0]);
  const [far, near] = [proxy.address, alone.addresses].map((endpoints) => clientOf(context, endpoints, { discover: false }));
  const lock = await far.lock("lock", { ttlMs: 3000 });
  const lost = new Promise((resolve) => lock.lost.addEventListener("abort", resolve));
  proxy.withhold();
  const successor = await near.lock("lock", { waitMs: timeoutMs });
  assert.equal(lock.isLost, true);
  await lost;
  assert.match(lock.lost.reason.message, /"lock" is lost/);
  proxy.cut();
  assert.equal((await lock.transact([put("x", "")])).succeeded, false);
  await lock.release();
  assert.equal((await near.get("lock")).revision, successor.token);
});

test("a lock whose time is over is lost as soon as the machine wakes up", async (context) => {
  const ttlMs = 3_600_000;
  const locks = await Promise.all(["lock/asked", "lock/told"].map((key) => client.lock(key, { ttlMs })));
  const { expiresAtMs } = await client.get("lock/told");
  const told = new Promise((resolve) => locks[1].lost.addEventListener("abort", resolve));
  const uptime = os.uptime;
  context.mock.method(os, "uptime", () => uptime() + ttlMs / 1000);
  assert.deepEqual([locks[0].isLost, locks[0].lost.aborted], [true, true]);
  await told;
  assert.equal((await client.get("lock/told")).expiresAtMs, expiresAtMs, "it was renewed as if it were held");
  for (const lock of locks) await lock.release();
});

test("a lock that somebody deletes is lost", async () => {
  const lock = await client.lock("lock/deleted", { ttlMs: 1500 });
  await other.delete("lock/deleted");
  await until("the lock is lost", () => lock.lost.aborted);
});

test("an attempt that was given up neither takes the lock later, nor harms who has it", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const ways = await Promise.all([0, 1].map(() => startProxy(context, alone.addresses[0])));
  const far = clientOf(context, ways.map(({ address }) => address), { discover: false, attemptTimeoutMs: AT_ONCE_MS });
  const near = clientOf(context, alone.addresses);
  await until("the client knows both ways", async () => {
    await far.get("x");
    return ways.every((way) => way.hasPassed('"keys"'));
  });
  const lock = await near.lead("lock", "same value");
  const abort = new AbortController();
  const why = new Error("enough");
  const attempt = far.lead("lock", "same value", { signal: abort.signal });
  const way = await until("the attempt waits", () => ways.find((way) => way.hasPassed('"waitMs":20000')));
  way.cutUnnoticed(); // it waits there still
  abort.abort(why);
  await assert.rejects(attempt, (error) => error instanceof NotApplied && error.cause === why);
  assert.equal((await lock.transact([put("x", "")])).succeeded, true);
  await lock.release();
  await near.lock("lock", { waitMs: 0 });
});

test("a release with the signal that has ended the work frees the lock at once", async () => {
  const abort = new AbortController();
  const lock = await client.lock("aborted", { ttlMs: 600_000, signal: abort.signal });
  abort.abort();
  await lock.release({ signal: abort.signal });
  assert.equal(await other.get("aborted"), undefined);
});

const LOST = { name: "NotApplied", message: /^the lock "\w+" is lost/ };

test("a loss that the program has not seen fails the release or the block, once", async () => {
  const lock = await client.lock("unseen", { ttlMs: 600_000 });
  assert.deepEqual([lock.isLost, lock.lost.aborted], [false, false]);
  await sleep(0, undefined, { signal: lock.lost });
  await other.delete("unseen");
  await assert.rejects(lock.release(), LOST);
  await lock.release();
  assert.equal(lock.isLost, true);

  const block = async (work) => {
    await using held = await client.lock("unseen", { ttlMs: 600_000 });
    await other.delete("unseen");
    await work(held);
  };
  await assert.rejects(block((held) => held.transact([put("x", "")]).then(() => JSON.stringify(held))), LOST);
  const own = new Error("the block's own");
  await assert.rejects(block(() => Promise.reject(own)), { name: "SuppressedError", suppressed: own });
});

test("a loss that the program has seen does not", async () => {
  const map = client.typed("seen");
  const lose = (lock) => lock.transact([put("x", "")]);
  for (const look of [
    async (lock) => (await lose(lock), lock.isLost),
    async (lock) => !(await lose(lock)).succeeded,
    async (lock, signal) => (await lose(lock), signal.aborted),
    (lock, signal) => Promise.all([sleep(timeoutMs, false, { signal }).catch(() => true), lose(lock)]).then(([isTold]) => isTold),
    (lock) => lock.transact((tx) => tx.set(map, "a", 1)).catch((error) => error instanceof NotApplied),
  ]) {
    await using lock = await client.lock("seen", { ttlMs: 600_000 });
    const signal = lock.lost;
    await other.delete("seen");
    assert.equal(await look(lock, signal), true);
  }
});

test("a lock that was held to the end is released without an error, also again", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const proxy = await startProxy(context, alone.addresses[0]);
  const [far, near] = [proxy.address, alone.addresses].map((endpoints) => clientOf(context, endpoints, { discover: false }));
  for (const isAborted of [false, true]) {
    const lock = await far.lock("lock", { ttlMs: 600_000 });
    const abort = new AbortController();
    proxy.withhold();
    const released = lock.release({ signal: abort.signal });
    await until("the key is gone", async () => !await near.get("lock"));
    proxy.cut();
    if (isAborted) abort.abort();
    await released;
    await lock.release();
    assert.equal(lock.isLost, false);
  }
});
