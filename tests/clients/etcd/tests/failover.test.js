// The etcd3 package reconnects by itself when a server dies.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { until } from "../../../../clients/javascript/test/servers.js";
import { connect, variable } from "./connect.js";

test("writes, a watch and a lease continue when the leader is killed", async (context) => {
  const client = connect(context);
  const lease = client.lease(10);
  const id = await lease.grant();
  /** @type {number[]} */
  const seen = [];
  const watcher = await client.watch().key("js/count").create();
  watcher.on("put", ({ value }) => seen.push(Number(value)));
  const counts = [...Array(20).keys()];
  for (const count of counts) {
    if (count === 10) process.kill(Number(variable("ETCD_LEADER_PID")), "SIGKILL");
    const put = client.put("js/count").value(count).lease(id);
    await until("the write has succeeded", () => client.if("js/count", "Version", "==", count).then(put).commit());
  }
  await until("the events have arrived", () => seen.length >= counts.length);
  assert.deepEqual(seen, counts);
  await once(lease, "keepaliveSucceeded");
  assert.equal(await until("the read has succeeded", () => client.get("js/count").number()), 19);
  lease.release();
  await watcher.cancel();
});
