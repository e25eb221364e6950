// For bench/queues: `transactions.js PORT COUNT` writes jobs and adds them to one queue, with 64 clients, and prints their rate.

import { Redis } from "ioredis";

const [port, total] = process.argv.slice(2).map(Number);
const began = performance.now();
let next = 0;

async function write() {
  const client = new Redis(port);
  for (let job = next++; job < total; job = next++) {
    await client.multi().hset(`job:${job}`, "state", "waiting").zadd("queue", job, job).exec();
  }
  client.disconnect();
}

await Promise.all(Array.from({ length: 64 }, write));
console.log(Math.round((1000 * total) / (performance.now() - began)));
