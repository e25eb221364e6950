// What applications do with Redis, by the JavaScript libraries that they do it with, while the leader is killed.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Queue, QueueEvents, Worker } from "bullmq";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { Redis } from "ioredis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createClient, createSentinel } from "redis";
import Redlock from "redlock";
import { Cluster, freePorts, until } from "../../../../clients/javascript/test/servers.js";

/** @typedef {import("node:test").TestContext} TestContext */

const host = "127.0.0.1";
/** Clients tell of each broken connection, and connect again. node-redis ends the process if nobody listens. */
const ignore = () => {};

/**
 * Servers that listen for Redis clients at `port`, or each at a free one.
 * @param {TestContext} context
 */
const start = (context, { size = 3, port = 0 } = {}) =>
  Cluster.start(context, { size, insecure: true, flags: () => ["--redis-listen", `${host}:${port}`] });

/** The leader, and where the servers listen for Redis clients, the leader first. @param {Cluster} cluster */
async function find(cluster) {
  const leader = await cluster.leader();
  const addresses = [leader, ...cluster.ids.filter((id) => id !== leader)].map((id) => {
    const { redis } = JSON.parse(readFileSync(join(dirname(cluster.certs), `ready-${id}`), "utf8"));
    return { host, port: Number(redis.split(":")[1]) };
  });
  return { leader, addresses };
}

/**
 * The port of a balancer that leads each connection to a random one of these servers.
 * @param {TestContext} context
 * @param {{ port: number }[]} addresses
 */
async function balance(context, addresses) {
  const [python, program] = ["../.venv/bin/python", "balancer.py"].map((path) => fileURLToPath(new URL(path, import.meta.url)));
  const balancer = spawn(python, [program, ...addresses.map(({ port }) => `${port}`)], { stdio: ["pipe", "pipe", "inherit"] });
  context.after(() => balancer.kill());
  for await (const port of createInterface({ input: balancer.stdout })) return Number(port);
  throw new Error("the balancer has exited");
}

/**
 * Declares a test twice: without a balancer, and with one.
 * @param {string} name
 * @param {(context: TestContext, isBalanced: boolean) => Promise<void>} run
 */
function testBothWays(name, run) {
  test(name, (context) => run(context, false));
  test(`${name}, behind a balancer`, (context) => run(context, true));
}

/**
 * Two ports whose connections outlive the leader.
 * @param {TestContext} context
 * @param {{ port: number }[]} addresses
 * @param {boolean} isBalanced
 */
async function followers(context, [, ...others], isBalanced) {
  const balancer = isBalanced ? await balance(context, others) : undefined;
  return others.map(({ port }) => balancer ?? port);
}

/** Several at a time, so that some are in the middle of a request when a server dies. @param {() => Promise<void>} work */
const together = (work) => Promise.all(Array.from({ length: 5 }, work));

/**
 * Writes to a server that is killed and restarted, and reads all of it.
 * @param {TestContext} context
 * @param {(port: number) => { set(key: string, value: string): Promise<unknown>, get(key: string): Promise<unknown> }} connect
 */
async function restart(context, connect) {
  const [port] = await freePorts(1);
  const cluster = await start(context, { size: 1, port });
  const client = connect(port);
  const keys = Array.from({ length: 200 }, (_, at) => `${at}`);
  const left = keys.values(); // each takes the next one
  await together(async () => {
    for (const key of left) {
      await until("it is written", () => client.set(key, key));
      if (key !== "100") continue;
      await cluster.kill(1);
      await cluster.revive(1);
    }
  });
  const found = await Promise.all(keys.map((key) => client.get(key)));
  assert.deepEqual(keys.filter((key, at) => found[at] !== key), []);
}

test("ioredis returns to a server that is restarted", (context) =>
  restart(context, (port) => {
    const client = new Redis(port).on("error", ignore);
    context.after(() => client.disconnect());
    return client;
  }));

test("node-redis returns to a server that is restarted", (context) =>
  restart(context, (port) => {
    const client = createClient({ url: `redis://${host}:${port}` }).on("error", ignore);
    context.after(() => client.destroy());
    client.connect();
    return client;
  }));

testBothWays("Express keeps its sessions", async (context, isBalanced) => {
  const cluster = await start(context);
  const { addresses } = await find(cluster);
  const client = isBalanced
    ? createClient({ url: `redis://${host}:${await balance(context, addresses)}` }).on("error", ignore)
    : createSentinel({ name: "mymaster", sentinelRootNodes: addresses }).on("error", ignore);
  context.after(() => client.destroy());
  await client.connect();

  const app = express();
  app.use(session({ store: new RedisStore({ client }), secret: "of a test", resave: false, saveUninitialized: false }));
  app.get("/", (request, response, next) => {
    const kept = /** @type {{ visits?: number }} */ (request.session);
    kept.visits = (kept.visits ?? 0) + 1;
    // Without this, it would answer even if the session could not be saved.
    request.session.save((error) => (error ? next(error) : response.json(kept.visits)));
  });
  const server = app.listen(0, host);
  context.after(() => server.close());
  await once(server, "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());

  let cookie = "";
  let visits = 0;
  const visit = async () => {
    for (let count = 0; count < 10; count += 1) {
      const response = await until("the page is there", async () => {
        const answer = await fetch(`http://${host}:${port}`, { headers: { cookie } });
        assert.ok(answer.ok);
        return answer;
      });
      cookie ||= response.headers.getSetCookie()[0].split(";")[0];
      const seen = Number(await response.text());
      assert.ok(seen > visits, `visit ${seen} after ${visits}`);
      visits = seen;
    }
  };
  await visit();
  // The second time, a majority needs the server that was restarted.
  for (let kills = 0; kills < 2; kills += 1) {
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await visit();
    await cluster.revive(leader);
  }
});

testBothWays("a lock of Redlock excludes", async (context, isBalanced) => {
  const cluster = await start(context);
  const { leader, addresses } = await find(cluster);
  const keys = ["lock"];
  const ports = await followers(context, addresses, isBalanced);
  const clients = ports.map((port) => new Redis(port).on("error", ignore));
  context.after(() => clients.forEach((client) => client.disconnect()));
  const owners = clients.map((client) => new Redlock([client], { retryCount: 1000, retryDelay: 10, retryJitter: 10 }));
  // What the lock guards is read and written in two steps: with two owners, a sum would be lost.
  const add = (/** @type {number} */ at) => owners[at].using(keys, 30_000, async () => {
    const sum = Number(await clients[at].get("sum")) + 1;
    await clients[at].set("sum", sum);
    if (sum === 30) await cluster.kill(leader);
  });
  await Promise.all(clients.map((_, at) => together(async () => {
    for (let count = 0; count < 10; count += 1) await add(at);
  })));
  assert.equal(await clients[0].get("sum"), "100");
});

testBothWays("two rate limiters grant each point once", async (context, isBalanced) => {
  const cluster = await start(context);
  const { leader, addresses } = await find(cluster);
  const ports = await followers(context, addresses, isBalanced);
  const clients = ports.map((port) => new Redis(port, { maxRetriesPerRequest: 0 }).on("error", ignore));
  context.after(() => clients.forEach((client) => client.disconnect()));
  /** @type {number[]} */
  const granted = [];
  // The key is busy, so calls are forwarded. Those that the leader has when it dies may use up a point.
  let unknown = 0;
  await Promise.all(clients.map((storeClient) => together(async () => {
    const limiter = new RateLimiterRedis({ storeClient, points: 200, duration: 3600 });
    for (;;) {
      await until("it is connected", () => storeClient.ping());
      try {
        if (granted.push((await limiter.consume("user")).consumedPoints) === 100) await cluster.kill(leader);
      } catch (refusal) {
        if (refusal instanceof RateLimiterRes) return;
        unknown += 1;
      }
    }
  })));
  assert.equal(new Set(granted).size, granted.length);
  assert.ok(granted.length <= 200 && granted.length + unknown >= 200, `${granted.length} granted, ${unknown} unknown`);
  assert.ok(unknown <= 10, "each caller loses one call at most");
});

testBothWays("BullMQ runs every acknowledged job, and tells of it", async (context, isBalanced) => {
  const cluster = await start(context);
  const { leader, addresses } = await find(cluster);
  const connection = isBalanced
    ? { host, port: await balance(context, addresses) }
    : { sentinels: addresses, name: "mymaster", failoverDetector: true };
  const [ran, completed] = [new Set(), new Set()];
  /** @param {import("bullmq").Job} job */
  const run = async (job) => {
    if (job.name === "fails" && job.attemptsMade === 0) throw new Error("the first attempt fails");
    if (ran.add(job.data).size === 100) await cluster.kill(leader);
  };
  const queue = new Queue("jobs", { connection }).on("error", ignore);
  const worker = new Worker("jobs", run, { connection, concurrency: 8, lockDuration: 5000, stalledInterval: 2000 });
  const events = new QueueEvents("jobs", { connection, lastEventId: "0-0" }).on("error", ignore);
  worker.on("error", ignore);
  events.on("completed", ({ jobId }) => completed.add(jobId));
  const kinds = Object.entries({ plain: {}, delayed: { delay: 200 }, urgent: { priority: 1 }, fails: {} });
  try {
    for (let number = 0; number < 200; number += 1) {
      const [name, options] = kinds[number % kinds.length];
      await until("it is added", () => queue.add(name, number, { ...options, attempts: 5, jobId: `job-${number}` }));
    }
    await until("all are completed", () => completed.size === 200);
    assert.equal(ran.size, 200);
  } finally {
    await Promise.all([queue.close(), worker.close(true), events.close()]);
  }
});
