// The counter of ioredis.

import { Cluster, Redis } from "ioredis";
import { count, nodes, usesSentinel } from "./counter.js";

// By default, ioredis sends a command again if its connection breaks. A cluster client that does not must poll for the primary.
const client = usesSentinel
  ? new Redis({ name: "mymaster", sentinels: nodes, maxRetriesPerRequest: 0 })
  : new Cluster(nodes, { retryDelayOnFailover: 0, slotsRefreshInterval: 1000 });
client.on("error", console.error);
count(client);
