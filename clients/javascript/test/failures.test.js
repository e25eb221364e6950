// What clients do when servers and connections fail.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Client, NotApplied, OutcomeUnknown, readCertificates } from "raftmap";
import { startProxy } from "./proxy.js";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after });

/** A client that the test closes. */
const clientOf = (context, endpoints, options = {}) => {
  const client = new Client(endpoints, { timeoutMs, ...options });
  context.after(() => client.close());
  return client;
};
const app = () => readCertificates(cluster.certs, "app");

test("a leader that stops responding is left, and its successor is found", async (context) => {
  const client = clientOf(context, cluster.addresses, app());
  await client.put("stopped", "before");
  const leader = await cluster.leader();
  cluster.signal(leader, "SIGSTOP");
  context.after(() => cluster.signal(leader, "SIGCONT"));
  const revision = await client.put("stopped", "after");
  assert.equal((await client.get("stopped")).revision, revision);
  await until("the client knows the next leader", async () => {
    const next = (await client.members()).members.find((member) => member.leader);
    return next && next.id !== `${leader}`;
  });
});

test("no write is lost or applied twice when leaders are killed", async (context) => {
  const client = clientOf(context, cluster.addresses, app());
  const revisions = new Map();
  let isOver = false;
  const write = async (writer) => {
    for (let count = 0; !isOver; count += 1) {
      const key = `killed/${writer}/${count}`;
      revisions.set(key, await client.put(key, key));
    }
  };
  const writers = Promise.all(Array.from({ length: 50 }, (_, writer) => write(writer)));
  for (let kills = 0; kills < 2; kills += 1) {
    const before = revisions.size;
    await until("writes succeed", () => revisions.size > before + 100);
    const leader = await cluster.leader();
    await cluster.kill(leader);
    const killed = revisions.size;
    await until("writes succeed again", () => revisions.size > killed + 100);
    await cluster.revive(leader);
  }
  isOver = true;
  await writers;
  // A write that was applied again would have a later revision than the one that was returned.
  const found = new Map((await client.scan("killed/")).map(({ keyText, revision }) => [keyText, revision]));
  assert.deepEqual(found, new Map([...revisions].sort(([a], [b]) => (a < b ? -1 : 1))));
});

test("a client learns the other servers from one", async (context) => {
  const client = clientOf(context, cluster.addresses[0], app());
  await client.put("learned", "1");
  await cluster.kill(1);
  await client.put("learned", "2");
  await cluster.revive(1);
});

test("a scan does not wait for a server that stopped responding", async (context) => {
  const client = clientOf(context, cluster.addresses, { ...app(), timeoutMs: 10 * timeoutMs });
  for (let part = 0; part < 5; part += 1) await client.put(`scan/${part}`, Buffer.alloc(1 << 20));
  const entries = client.scan("scan/")[Symbol.asyncIterator]();
  await entries.next();
  const leader = await cluster.leader();
  cluster.signal(leader, "SIGSTOP");
  context.after(() => cluster.signal(leader, "SIGCONT"));
  await assert.rejects(async () => {
    while (!(await entries.next()).done);
  }, (error) => error instanceof NotApplied && !error.isFinal && error.reason === "the server stopped responding");
  assert.equal((await client.scan("scan/")).length, 5);
});

test("a response that takes longer than an attempt arrives", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  await clientOf(context, alone.addresses).put("large", "v".repeat(1 << 20));
  const proxy = await startProxy(context, alone.addresses[0], 50);
  const sizes = [];
  for await (const entry of clientOf(context, proxy.address, { discover: false, attemptTimeoutMs: 1000 }).scan()) sizes.push(entry.value.length);
  assert.deepEqual(sizes, [1 << 20]);
});

test("a write whose response is lost is applied once", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const proxy = await startProxy(context, alone.addresses[0]);
  const client = clientOf(context, proxy.address, { discover: false });
  const direct = clientOf(context, alone.addresses);
  await client.put("lost", "before");
  proxy.withhold();
  const write = client.put("lost", "after");
  const applied = await until("the write is applied", async () => {
    const entry = await direct.get("lost");
    return entry.valueText === "after" && entry;
  });
  proxy.cut();
  assert.equal(await write, applied.revision);
  assert.equal((await direct.get("lost")).revision, applied.revision);
});

test("a call goes on if its server is killed after the client was idle", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const client = clientOf(context, alone.addresses);
  await client.put("idle", "1");
  await sleep(1000); // the client has stopped checking the connection
  alone.signal(1, "SIGSTOP");
  const write = client.put("idle", "2");
  await new Promise(setImmediate); // it is sent at once
  await alone.kill(1);
  await sleep(500); // it would check the connection again
  await alone.revive(1);
  await write;
});

test("a call that ends too early says whether it may have been applied", async (context) => {
  const alone = await Cluster.start(context, { size: 1, insecure: true });
  const client = clientOf(context, alone.addresses);
  await client.put("early", "");
  alone.signal(1, "SIGSTOP");
  context.after(() => alone.signal(1, "SIGCONT"));
  const why = new Error("enough");
  const abort = new AbortController();
  const [write, read] = [client.put("early", "", { signal: abort.signal }), client.get("early", { signal: abort.signal })];
  setImmediate(() => abort.abort(why));
  await Promise.all([
    assert.rejects(write, (error) => error instanceof OutcomeUnknown && error.cause === why),
    assert.rejects(read, (error) => error instanceof NotApplied && error.cause === why),
  ]);
  await assert.rejects(client.put("early", "", { timeoutMs: 100 }), OutcomeUnknown);
  await assert.rejects(client.get("early", { timeoutMs: 100 }), NotApplied);
});

test("given endpoints remain in use if the members' own addresses lead nowhere", async (context) => {
  const silent = createServer().listen(0, "127.0.0.1"); // it takes connections, and never answers
  await once(silent, "listening");
  context.after(() => silent.close());
  const alone = await Cluster.start(context, { size: 1, insecure: true, members: [`127.0.0.1:${silent.address().port}`] });
  const client = clientOf(context, alone.addresses);
  await client.put("nowhere", "1");
  await until("the client has tried the other address", () => new Promise((resolve) => silent.getConnections((_, count) => resolve(count > 0))));
  await client.put("nowhere", "2");
  await alone.kill(1);
  await alone.revive(1);
  await client.put("nowhere", "3");
});

/** A name server at this address, which says that `name` is 127.0.0.1, and ignores other queries. Only root can have one. */
async function nameServer(context, at, name, delayMs = 0) {
  const server = createSocket("udp4");
  context.after(() => server.close());
  server.on("message", (query, { port, address }) => {
    const end = query.indexOf(0, 12) + 5; // of the question
    if (query.toString("latin1", 13, end - 5).replace(/[^\w-]/g, ".") !== name) return;
    const isA = query.readUInt16BE(end - 4) === 1;
    const response = Buffer.concat([query.subarray(0, end), Buffer.from(isA ? "c00c000100010000000000047f000001" : "", "hex")]);
    response.writeUInt16BE(0x8180, 2);
    response.writeUInt16BE(isA ? 1 : 0, 6);
    response.writeUInt32BE(0, 8);
    sleep(delayMs, undefined, { signal: context.signal }).then(() => server.send(response, port, address)).catch(() => {});
  });
  server.bind(53, at);
  await once(server, "listening");
}

test("names are looked up as the system does, and a call ends in time while no name server responds", {
  skip: process.getuid() !== 0 && "only root can have a name server",
}, async (context) => {
  const settings = join(tmpdir(), `raftmap-js-resolv-${process.pid}`);
  context.after(() => rm(settings, { force: true }));
  await nameServer(context, "127.0.0.81", "other.example");
  await nameServer(context, "127.0.0.82", "db.example");
  await nameServer(context, "127.0.0.83", "db.example.cluster.test");
  await nameServer(context, "127.0.0.84", "db.example", 5200);
  const open = await Cluster.start(context, { size: 1, insecure: true });
  const port = open.addresses[0].split(":")[1];
  const get = async (servers, timeoutMs, options) => {
    await writeFile(settings, `${servers.map((server) => `nameserver ${server}\n`).join("")}${options}\n`);
    const script = `
      import { Client } from "raftmap";
      const client = new Client("db.example:${port}", { timeoutMs: ${timeoutMs}, discover: false });
      console.log(await client.get("nothing").catch(({ message }) => message));`;
    const command = ['mount --bind "$0" /etc/resolv.conf && exec "$@"', settings, process.execPath, "--input-type=module", "--eval", script];
    return (await promisify(execFile)("unshare", ["--mount", "--propagation", "private", "sh", "-c", ...command], { timeout: 60_000 })).stdout.trim();
  };
  assert.match(await get(["127.0.0.81"], 4000, "options timeout:8 attempts:1"), /no name server responds; gave up after 4000 ms/);
  assert.equal(await get(["127.0.0.81", "127.0.0.82"], 30_000, "options timeout:1"), "undefined");
  assert.equal(await get(["127.0.0.83"], 30_000, "search cluster.test\noptions ndots:5"), "undefined");
  assert.equal(await get(["127.0.0.84"], 30_000, "options timeout:30"), "undefined");
});
