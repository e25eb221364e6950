// Loops run at their reader's pace. The tests run concurrently, because some have to outlast the server's timeouts.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import process from "node:process";
import { after, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Client, NotApplied, present, put } from "raftmap";
import { startHttpProxy, startProxy } from "./proxy.js";
import { Cluster, until } from "./servers.js";

const COUNT = 50_000;
/** The server cancels an unpaced scan after 30 s without a read, and a connection after 40 s without a response to its pings. */
const SLOW_MS = 43_000;

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const keys = Array.from({ length: COUNT }, (_, at) => `user/${100_000 + at}`);
const client = connect({ after });
const users = client.typed("users");
await fill(client, "users", keys);

function connect(context, address = cluster.addresses, options = {}) {
  const connected = new Client(address, { timeoutMs, discover: false, ...options });
  context.after(() => connected.close());
  return connected;
}

async function fill(client, name, keys) {
  const entries = keys.map((key) => ({ key, value: JSON.stringify({ name: "Ann Example", email: `${key}@example.org`, city: "Kingston upon Thames" }) }));
  for (let at = 0; at < entries.length; at += 5000) await client.map(name).putMany(entries.slice(at, at + 5000));
}

async function collect(items, onItem = () => {}) {
  const all = [];
  for await (const item of items) await onItem(all.push(item));
  return all;
}

/** What a program prints before it exits by itself. */
async function printed(program) {
  const prelude = `import { Client } from "raftmap"; const users = Client.fromEnvironment({ timeoutMs: ${timeoutMs} }).typed("users");`;
  const options = { cwd: fileURLToPath(new URL(".", import.meta.url)), env: cluster.environment, timeout: 3 * timeoutMs };
  return (await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", prelude + program], options)).stdout.trim();
}

describe("loops", { concurrency: true }, () => {
  test("a slow loop keeps its revision while its body writes", async () => {
    const map = client.typed("migrated");
    await fill(client, "migrated", keys);
    const hurryAt = performance.now() + SLOW_MS;
    const seen = await collect(map.values(), async (count) => {
      if (performance.now() < hurryAt) await Promise.all([map.update(keys.at(-count), (user) => ({ ...user, isNew: true })), sleep(50)]);
    });
    assert.deepEqual([seen.length, seen.some(({ isNew }) => isNew)], [COUNT, false]);
  });

  test("one body may take longer than the server's timeouts", async (context) => {
    const seen = await collect(connect(context).typed("users").keys(), (count) => count === 1000 && sleep(SLOW_MS));
    assert.equal(seen.length, COUNT);
  });

  test("a loop with a synchronous body answers pings", async () => {
    const program = `
      const [hurryAt, cell] = [Date.now() + ${SLOW_MS}, new Int32Array(new SharedArrayBuffer(4))];
      let seen = 0;
      for await (const _ of users) if (++seen > 1000 && Date.now() < hurryAt) Atomics.wait(cell, 0, 0, 200);
      console.log(seen);`;
    assert.equal(await printed(program), `${COUNT}`);
  });

  test("an unfinished loop does not keep the process running", async () => {
    assert.equal(await printed(`console.log((await (globalThis.kept = users.keys()[Symbol.asyncIterator]()).next()).value)`), keys[0]);
  });

  test("the first entry needs only a small page", async (context) => {
    const proxy = await startProxy(context, cluster.addresses[0]);
    const near = connect(context, proxy.address);
    await near.get("connect");
    const before = proxy.receivedBytes();
    const loop = near.typed("users").keys({ start: keys[5] })[Symbol.asyncIterator]();
    assert.equal((await loop.next()).value, keys[5]);
    assert.equal(await near.typed("users").size(), COUNT);
    assert.ok(proxy.receivedBytes() - before < 50_000, `${proxy.receivedBytes() - before} bytes`);
    await loop.return();
  });

  test("loops nest, and take a prefix, an order and a limit", async () => {
    const inner = [];
    await collect(users.keys({ limit: 300 }), async (count) => {
      inner.push(...await collect(users.keys({ prefix: keys[10 * count].slice(0, -1), reverse: true, limit: 1 })));
    });
    assert.deepEqual(inner, Array.from({ length: 300 }, (_, at) => keys[10 * at + 19]));
    assert.deepEqual([await users.values({ limit: 0 }), await collect(users.range({}, { limit: 0 }))], [[], []]);
  });

  test("unfinished loops over 1 MB make room for further ones", async (context) => {
    const own = connect(context, (await Cluster.start(context, { size: 1, insecure: true })).addresses, { timeoutMs: 20_000 });
    const some = keys.slice(0, 10_000);
    await fill(own, "", some);
    // A server has room for 64, and cancels none within 30 s.
    const loops = Array.from({ length: 66 }, () => own.typed("").entries()[Symbol.asyncIterator]());
    for (const loop of loops) await loop.next();
    assert.deepEqual((await collect(loops[0])).map(([key]) => key), some.slice(1));
  });

  test("a signal ends a loop at its next entry", async () => {
    const abort = new AbortController();
    const loop = collect(users.keys({ signal: abort.signal, resume: true }), (count) => (count === 5000 ? abort.abort() : assert.ok(count < 5000)));
    await assert.rejects(loop, (error) => error instanceof NotApplied && error.cause === abort.signal.reason);
  });

  test("a loop continues through a failover only with resume", async (context) => {
    const three = await Cluster.start(context, { insecure: true });
    const far = connect(context, three.addresses, { discover: true });
    const some = keys.slice(0, 20_000);
    await fill(far, "", some);
    const loops = [{}, { resume: true }, { resume: true, reverse: true, limit: 15_000 }].map((options) => far.typed("").keys(options)[Symbol.asyncIterator]());
    const firsts = await Promise.all(loops.map(async (loop) => (await loop.next()).value));
    await three.kill(await three.leader());
    await assert.rejects(collect(loops[0]), { name: "NotApplied", isFinal: false, message: /resume: true/ });
    assert.deepEqual([firsts[1], ...await collect(loops[1])], some);
    assert.deepEqual([firsts[2], ...await collect(loops[2])], some.slice(-15_000).reverse());
    assert.equal(await far.typed("").size(), some.length);
  });

  test("after a graceful GOAWAY, loops and waiting calls finish on their connection", async (context) => {
    const proxy = await startHttpProxy(context, cluster.addresses[0], { requestsMax: 20 });
    const behind = connect(context, proxy.address);
    const seen = await collect(behind.typed("users").keys(), (count) => count % 500 === 0 && behind.members());
    assert.deepEqual([seen.length, proxy.count("Ranges/Read"), proxy.connections() > 3], [COUNT, 1, true]);

    const waiting = behind.transact([present("go")], [put("gone", "1")], [], { waitMs: timeoutMs });
    await until("the transaction waits", () => proxy.count("Map/Txn") > 0);
    for (const before = proxy.connections(); proxy.connections() === before; ) await behind.members();
    // Longer than an open connection may be silent.
    await sleep(3000);
    await behind.put("go", "1");
    assert.deepEqual([(await waiting).succeeded, proxy.count("Map/Txn")], [true, 1]);
  });

  test("behind a proxy that buffers requests, loops fall back to unpaced scans", async (context) => {
    const proxy = await startHttpProxy(context, cluster.addresses[0], { buffers: true });
    const map = connect(context, proxy.address, { timeoutMs: 10_000 }).typed("users");
    for (let round = 0; round < 2; round += 1) assert.deepEqual(await collect(map.keys({ limit: 5000 })), keys.slice(0, 5000));
    assert.deepEqual([proxy.count("Map/Scan"), await map.size()], [2, COUNT]);
  });
});
