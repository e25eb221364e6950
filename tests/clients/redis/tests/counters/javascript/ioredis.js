// The counter of ioredis.

import { Cluster, Redis } from "ioredis";
import { count, nodes } from "./counter.js";

// By default, ioredis sends a command again if its connection breaks. A cluster client that does not must poll for the primary.
await count({
  single: () => new Redis({ ...nodes[0], maxRetriesPerRequest: 0 }).on("error", console.error),
  sentinel: () => new Redis({ name: "mymaster", sentinels: nodes, maxRetriesPerRequest: 0 }).on("error", console.error),
  cluster: () => new Cluster(nodes, { retryDelayOnFailover: 0, slotsRefreshInterval: 1000 }).on("error", console.error),
});
