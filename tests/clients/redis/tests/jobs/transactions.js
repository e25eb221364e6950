// For bench/all: `transactions.js HOST:PORT COUNT` writes jobs and adds them to one queue, with 64 clients, and prints their rate.

import { Redis } from "ioredis";

const [address, total] = [process.argv[2], Number(process.argv[3])];
const began = performance.now();
let next = 0;

async function write() {
  const client = new Redis(`redis://${address}`);
  for (let job = next++; job < total; job = next++) {
    await client.multi().hset(`job:${job}`, "state", "waiting").zadd("queue", job, job).exec();
  }
  client.disconnect();
}

await Promise.all(Array.from({ length: 64 }, write));
console.log(Math.round((1000 * total) / (performance.now() - began)));
