// Watches, on three servers.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { Client, extend, readCertificates } from "raftmap";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after });
const client = new Client(cluster.addresses, { ...readCertificates(cluster.certs, "app"), timeoutMs });
after(() => client.close());

/** A watch that ends with the test. */
function watch(context, range, options = {}) {
  const abort = new AbortController();
  context.after(() => abort.abort());
  return client.watch(range, { signal: abort.signal, ...options });
}

/** What the next step of an iteration brings, within the time that a test has. */
async function next(iteration) {
  let timer;
  const late = new Promise((_, reject) => (timer = setTimeout(() => reject(new Error("the watch is silent")), timeoutMs)));
  try {
    return (await Promise.race([iteration.next(), late])).value;
  } finally {
    clearTimeout(timer);
  }
}

const told = ({ changes }) => changes.map(({ kind, keyText, entry }) => [kind, keyText, entry?.valueText]);

test("a watch begins with the entries, and tells every change", async (context) => {
  await client.putMany([{ key: "watch/a", value: "1" }, { key: "watch/b", value: "2" }, { key: "other", value: "" }]);
  const watching = watch(context, "watch/");
  const first = await next(watching);
  assert.deepEqual([first.reset, told(first)], [true, [["put", "watch/a", "1"], ["put", "watch/b", "2"]]]);
  assert.ok(first.changes[0].key.equals(Buffer.from("watch/a")));

  const revision = await client.put("watch/a", "3");
  await client.delete("watch/b");
  await client.transact([], [extend("watch/a", { ttlMs: 1000 })]);
  const later = [];
  while (later.length < 4) {
    const changes = await next(watching);
    assert.ok(!changes.reset && changes.revision >= changes.changes.at(-1).revision);
    later.push(...changes.changes);
  }
  assert.equal(later[0].revision, revision);
  assert.deepEqual(told({ changes: later }), [
    ["put", "watch/a", "3"], ["deleted", "watch/b", undefined], ["extended", "watch/a", "3"], ["expired", "watch/a", undefined],
  ]);
});

test("a watch can go on after a revision, and leave out values", async (context) => {
  const after = await client.put("after/a", "1");
  await client.delete("after/a");
  await client.put("after/b", "2");
  const watching = watch(context, { prefix: "after/" }, { after, keysOnly: true });
  const found = [];
  while (found.length < 2) {
    const changes = await next(watching);
    assert.equal(changes.reset, false);
    found.push(...told(changes));
  }
  assert.deepEqual(found, [["deleted", "after/a", undefined], ["put", "after/b", ""]]);
  assert.throws(() => client.watch("after/", { keyOnly: true }), TypeError);
});

test("a watch with many entries is complete from the first step on", async (context) => {
  const entries = Array.from({ length: 12 }, (_, at) => ({ key: `large/${at + 10}`, value: Buffer.alloc(1 << 20) })); // several pages
  for (const entry of entries) await client.putMany([entry]);
  const watching = watch(context, "large/");
  const { reset, changes } = await next(watching);
  assert.deepEqual([reset, changes.map(({ keyText }) => keyText)], [true, entries.map(({ key }) => key)]);
});

test("a watch goes on when the server that was asked stops responding or is killed", async (context) => {
  const watching = watch(context, "failing/");
  const found = new Map();
  const see = async (value) => {
    await client.put("failing/key", value);
    while (found.get("failing/key") !== value) {
      const { reset, changes } = await next(watching);
      if (reset) found.clear();
      for (const { keyText, entry } of changes) found.set(keyText, entry?.valueText);
    }
  };
  await see("first");
  // One of them is the one that is asked.
  for (const id of cluster.ids) {
    cluster.signal(id, "SIGSTOP");
    await see(`${id} is stopped`);
    cluster.signal(id, "SIGCONT");
    await see(`${id} goes on`);
    await cluster.kill(id);
    await see(`${id} is killed`);
    await cluster.revive(id);
  }
});

test("a mirror hides an entry that expires while an idle cluster has stopped responding", async (context) => {
  await client.put("session/ann", "admin", { ttlMs: 4000 });
  const expiresAt = performance.now() + 4000;
  const mirror = await client.mirror("session/");
  context.after(() => mirror.close());
  let ageMs = 0;
  await until("a server has confirmed the copy again", () => ageMs > (ageMs = mirror.ageMs));
  for (const id of cluster.ids) cluster.signal(id, "SIGSTOP");
  context.after(() => cluster.ids.forEach((id) => cluster.signal(id, "SIGCONT")));
  await until("the entry has expired", () => performance.now() > expiresAt + 1500);
  assert.deepEqual(mirror.entries(), []);
});

test("a signal, and closing the client, end a watch", async () => {
  const closed = new Client(cluster.addresses, readCertificates(cluster.certs, "app"));
  const abort = new AbortController();
  const watches = [client.watch("ended/", { signal: abort.signal }), closed.watch("ended/")];
  for (const watching of watches) assert.deepEqual((await next(watching)).changes, []);
  const ends = watches.map((watching) => next(watching));
  abort.abort();
  closed.close();
  assert.deepEqual(await Promise.all(ends), [undefined, undefined]);
  for await (const changes of client.watch("ended/", { signal: abort.signal })) assert.fail(`${changes}`);
});
