// What the JavaScript counters share. test_counting.py describes their arguments, input and output.

import { createInterface } from "node:readline";

const [mode, ...addresses] = process.argv.slice(2);

export const usesSentinel = mode === "sentinel";
export const nodes = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));

/** @param {{ incr(key: string): Promise<unknown> }} client */
export function count(client) {
  createInterface({ input: process.stdin }).on("line", async (key) => {
    const outcome = await client.incr(key).catch((error) => `failed: ${error}`);
    console.log(`${key} ${outcome}`);
  });
}
