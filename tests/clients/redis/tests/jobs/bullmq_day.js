// BullMQ's producer and worker for the bad day. ../bad_day/libraries.py describes the calls.

import { connect } from "node:net";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { Queue, Worker } from "bullmq";

const { SENTINELS = "", LEDGER = "", LOST_SECONDS } = process.env;
const sentinels = SENTINELS.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const connection = { sentinels, name: "mymaster", failoverDetector: true };

/** @param {import("bullmq").Job<string>} job */
async function run(job) {
  if ((await text(connect(LEDGER).end(`${job.data}\n`))) !== "ok") throw new Error("the job fails");
}

function work() {
  const lostMs = 1000 * Number(LOST_SECONDS);
  const timeouts = lostMs ? { lockDuration: lostMs, stalledInterval: lostMs / 5 } : {};
  new Worker("day", run, { connection, concurrency: 8, maxStalledCount: 10, ...timeouts }).on("error", console.error);
}

async function produce() {
  const queue = new Queue("day", { connection }).on("error", console.error);
  const retries = { attempts: 5, backoff: 1000 };
  /** @param {import("bullmq").BulkJobOptions} opts */
  const add = (opts) => (/** @type {string[]} */ jobs) => queue.addBulk(jobs.map((data) => ({ name: "job", data, opts })));
  /** @type {Record<string, (jobs: string[]) => Promise<unknown>>} */
  const calls = {
    add: add(retries),
    add_fragile: add({}),
    add_passing: add({ ...retries, removeOnComplete: true }),
    schedule: add({ ...retries, delay: 1 }),
    retry_all: () => queue.retryJobs(),
    clean: () => queue.clean(0, 0, "completed").then(() => queue.clean(0, 0, "failed")),
    drain: () => queue.drain(),
    async count() {
      const { waiting, delayed, active, failed, completed } = await queue.getJobCounts();
      return { waiting, scheduled: delayed, active, failed, completed };
    },
  };
  const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
  for await (const line of lines) {
    const [name, count] = line.split(" ");
    const jobs = [];
    while (jobs.length < Number(count)) jobs.push(String((await lines.next()).value));
    console.log(JSON.stringify(await calls[name](jobs).then((reply) => (name === "count" ? reply : {}), String)));
  }
  process.exit();
}

await (process.argv[2] === "work" ? work() : produce());
