// For bench/all: `bullmq.js HOST:PORT JOBS WORKERS CONCURRENCY` runs jobs while it adds them, and prints their rate.

import { Queue, Worker } from "bullmq";

const [total, workers, concurrency] = process.argv.slice(3).map(Number);
const [name, connection] = [`bench-${process.pid}`, { url: `redis://${process.argv[2]}` }];
const queue = new Queue(name, { connection, defaultJobOptions: { removeOnComplete: 1000 } });
let [added, completed, began] = [0, 0, 0];

function complete() {
  if (++completed < total) return;
  console.log(Math.round((1000 * total) / (performance.now() - began)));
  process.exit();
}

const start = () => new Worker(name, async () => {}, { connection, concurrency }).on("completed", complete).waitUntilReady();
await Promise.all(Array.from({ length: workers }, start));
began = performance.now();
await Promise.all(
  Array.from({ length: 16 }, async () => {
    while (added++ < total) await queue.add("job", { text: "x".repeat(100) });
  }),
);
