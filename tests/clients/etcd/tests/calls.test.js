// What applications do with the etcd3 package.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { EtcdAuthenticationFailedError, EtcdLeaseInvalidError, EtcdLockFailedError, EtcdPermissionDeniedError } from "etcd3";
import { until } from "../../../../clients/javascript/test/servers.js";
import { connect, endpoints, variable } from "./connect.js";

test("put, get and delete, with prefixes, sorting and old revisions", async (context) => {
  const keys = connect(context).namespace("js/keys/");
  await keys.put("b").value("3");
  await keys.put("c").value("1");
  const { header } = await keys.put("a").value("2");
  assert.equal((await keys.put("a").value("4").getPrevious()).value.toString(), "2");
  assert.deepEqual(await keys.getAll().strings(), { a: "4", b: "3", c: "1" });
  assert.deepEqual(await keys.getAll().sort("Value", "Descend").limit(2).keys(), ["a", "b"]);
  assert.deepEqual(await keys.getAll().sort("Create", "Ascend").keys(), ["b", "c", "a"]);
  assert.equal(await keys.getAll().count(), 3);
  await keys.put("b").touch();
  const [touched] = (await keys.get("b").exec()).kvs;
  assert.deepEqual([touched.value.toString(), touched.version], ["3", "2"]);
  assert.equal((await keys.delete().all()).deleted, "3");
  assert.equal(await keys.get("a"), null);
  assert.deepEqual(await keys.getAll().revision(header.revision).strings(), { a: "2", b: "3", c: "1" });
});

test("a transaction takes one branch", async (context) => {
  const client = connect(context);
  const create = (/** @type {string} */ value) =>
    client.if("js/txn", "Create", "==", 0).then(client.put("js/txn").value(value)).else(client.get("js/txn")).commit();
  assert.equal((await create("first")).succeeded, true);
  const { succeeded, responses } = await create("second");
  assert.deepEqual([succeeded, responses[0].response_range.kvs[0].value.toString()], [false, "first"]);
});

test("software transactions lose no update", async (context) => {
  const client = connect(context);
  await client.put("js/stm").value(0);
  const add = () =>
    client.stm({ retries: 100 }).transact(async (step) => {
      await step.put("js/stm").value(Number(await step.get("js/stm").number()) + 1);
    });
  await Promise.all(Array.from({ length: 8 }, add));
  assert.equal(await client.get("js/stm").number(), 8);
});

test("a lease that is kept alive outlives one that is not", async (context) => {
  const client = connect(context);
  const kept = client.lease(4);
  await kept.put("js/kept").value("here");
  const dropped = client.lease(4, { autoKeepAlive: false });
  await dropped.put("js/dropped").value("soon");
  await until("the key has expired", async () => !(await client.get("js/dropped").exists()));
  await assert.rejects(dropped.keepaliveOnce(), EtcdLeaseInvalidError);
  await once(kept, "keepaliveSucceeded");
  assert.equal(await client.get("js/kept"), "here");
  await kept.revoke();
  assert.equal(await client.get("js/kept"), null);
});

test("watches on one stream start at an old revision", async (context) => {
  const client = connect(context);
  const { header } = await client.put("js/watch/a").value("1");
  await client.delete().key("js/watch/a");
  const watch = () => client.watch().prefix("js/watch/").startRevision(header.revision);
  /** @type {{ all: string[], deletes: string[] }} */
  const seen = { all: [], deletes: [] };
  const all = watch().watcher();
  all.on("data", ({ events }) => seen.all.push(...events.map(({ type, kv }) => `${type} ${kv.key}`)));
  const deletes = watch().only("delete").withPreviousKV().watcher();
  deletes.on("data", ({ events }) => seen.deletes.push(...events.map(({ type, prev_kv }) => `${type} ${prev_kv.value}`)));
  await client.put("js/watch/b").value("2");
  await until("the events have arrived", () => seen.all.length >= 3 && seen.deletes.length >= 1);
  assert.deepEqual(seen, { all: ["Put js/watch/a", "Delete js/watch/a", "Put js/watch/b"], deletes: ["Delete 1"] });
  await Promise.all([all.cancel(), deletes.cancel()]);
});

test("a compacted revision cannot be read or watched", async (context) => {
  const client = connect(context, { hosts: endpoints[1] });
  const old = (await client.put("js/compact").value("1")).header.revision;
  const { revision } = (await client.put("js/compact").value("2")).header;
  await client.kv.compact({ revision, physical: true });
  await assert.rejects(client.get("js/compact").revision(old).string(), /required revision has been compacted/);
  const [error] = await once(client.watch().key("js/compact").startRevision(old).watcher(), "error");
  assert.match(error.message, /Watcher canceled/);
});

test("a lock has one owner", async (context) => {
  const client = connect(context);
  await client.lock("js/lock").do(() => assert.rejects(client.lock("js/lock").acquire(), EtcdLockFailedError));
  assert.equal(await client.lock("js/lock").do(() => "free again"), "free again");
});

test("the next candidate is elected when the first resigns", async (context) => {
  const client = connect(context);
  const election = client.election("js");
  const first = await election.campaign("first").wait();
  const observer = await election.observe();
  const second = election.campaign("second");
  const elected = second.wait();
  await until("both campaign", async () => (await client.getAll().prefix("election/js/").count()) === 2);
  await first.proclaim("still first");
  await until("the new value is observed", () => observer.leader() === "still first");
  await first.resign();
  await elected;
  await until("the new leader is observed", () => observer.leader() === "second");
  await observer.cancel();
  await second.resign();
});

test("members and status", async (context) => {
  const client = connect(context);
  const { members } = await client.cluster.memberList({});
  assert.deepEqual(members.flatMap((member) => member.clientURLs).sort(), endpoints.toSorted());
  const { leader } = await client.maintenance.status();
  assert.ok(members.some((member) => member.ID === leader));
});

test("user and password", async (context) => {
  const login = (/** @type {string} */ password) =>
    connect(context, { hosts: variable("ETCD_GUARDED"), auth: { username: "till", password } });
  const client = login(variable("ETCD_PASSWORD"));
  const lease = client.lease(600);
  await lease.put("orders/js").value("tea");
  assert.equal(await client.get("orders/js"), "tea");
  const watcher = await client.watch().prefix("orders/").only("delete").create();
  await Promise.all([once(watcher, "delete"), lease.revoke()]);
  await watcher.cancel();
  await assert.rejects(client.put("prices/tea").value("0").exec(), EtcdPermissionDeniedError);
  await assert.rejects(login("wrong").get("orders/js").string(), EtcdAuthenticationFailedError);
});
