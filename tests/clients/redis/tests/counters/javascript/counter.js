// What the JavaScript counters share. test_counting.py describes their arguments, input and output.

import { createInterface } from "node:readline";

const [mode, ...addresses] = process.argv.slice(2);

export const nodes = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));

/** @typedef {{ incr(key: string): Promise<unknown> }} Client */

/** @param {Record<string, () => Client | Promise<Client>>} modes how to connect in each mode */
export async function count(modes) {
  const client = await modes[mode]();
  createInterface({ input: process.stdin }).on("line", async (key) => {
    const outcome = await client.incr(key).catch((error) => `failed: ${error}`);
    console.log(`${key} ${outcome}`);
  });
}
