// The counter of node-redis.

import { createClient, createCluster, createSentinel } from "redis";
import { count, nodes } from "./counter.js";

/** @param {import("./counter.js").Client & import("node:events").EventEmitter & { connect(): Promise<unknown> }} client */
async function connected(client) {
  await client.on("error", console.error).connect();
  return client;
}

// By default, the Sentinel client sends a command again if its connection breaks.
await count({
  single: () => connected(createClient({ socket: nodes[0] })),
  sentinel: () => connected(createSentinel({ name: "mymaster", sentinelRootNodes: nodes, maxCommandRediscovers: 0 })),
  cluster: () => connected(createCluster({ rootNodes: nodes.map((socket) => ({ socket })) })),
});
