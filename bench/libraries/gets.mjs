// For bench/all: `gets.mjs raftmap|redis ENDPOINTS CALLERS SECONDS` reads random keys with one client, and prints the rate.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { Client } from "../../clients/javascript/src/index.js";

const { Redis } = createRequire(new URL("../../tests/clients/redis/", import.meta.url))("ioredis");

const [store, endpoints] = process.argv.slice(2);
const [callers, seconds] = process.argv.slice(4).map(Number);
const keys = Array.from({ length: 10_000 }, (_, number) => `library/${number}`);
const value = "x".repeat(128);
const client = store === "raftmap" ? new Client(endpoints) : new Redis(`redis://${endpoints}`);

async function rate(durationMs) {
  const began = performance.now();
  let count = 0;
  async function call() {
    for (; performance.now() < began + durationMs; count++) {
      assert.ok(await client.get(keys[Math.floor(Math.random() * keys.length)]));
    }
  }
  await Promise.all(Array.from({ length: callers }, call));
  return (1000 * count) / (performance.now() - began);
}

if (store === "raftmap") await client.putMany(keys.map((key) => ({ key, value })));
else await client.mset(keys.flatMap((key) => [key, value]));
// The warm-up.
await rate(250 * seconds);
console.log(Math.round(await rate(1000 * seconds)));
await (store === "raftmap" ? client.close() : client.quit());
