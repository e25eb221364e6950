// The counter of node-redis.

import { createCluster, createSentinel } from "redis";
import { count, nodes, usesSentinel } from "./counter.js";

// By default, the Sentinel client sends a command again if its connection breaks.
const client = usesSentinel
  ? createSentinel({ name: "mymaster", sentinelRootNodes: nodes, maxCommandRediscovers: 0 })
  : createCluster({ rootNodes: nodes.map((socket) => ({ socket })) });
client.on("error", console.error);
await client.connect();
count(client);
