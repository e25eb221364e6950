// `update` and `transact` of typed maps.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFileSync } from "node:child_process";
import process from "node:process";
import { after, test } from "node:test";
import { Client, NotApplied, OutcomeUnknown } from "raftmap";
import { startProxy } from "./proxy.js";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;
const cluster = await Cluster.start({ after }, { size: 1, insecure: true });
const client = new Client(cluster.addresses, { timeoutMs });
after(() => client.close());
const map = client.typed("");

const times = (length, call) => Array.from({ length }, (_, at) => call(at));
const increment = (count = 0) => count + 1;

/** Another program changes something while a function runs. */
const meanwhile = (...command) => execFileSync(process.env.RAFTMAP_BIN ?? "raftmap", command, { env: { ...cluster.environment, RAFTMAP_TIMEOUT_MS: `${timeoutMs}` } });

test("a transaction writes what its function has changed, and nothing else", async () => {
  await client.putMany([{ key: "t/same", value: "[1.0, 2]" }, { key: "t/changed", value: "[]" }, { key: "t/deleted", value: "null" }]);
  const before = await client.get("t/same");
  const seen = await map.transact(["t/same", "t/changed", "t/deleted", "t/new", "t/none", "t/same"], (values) => {
    const keys = [...values.keys()];
    values.get("t/changed").push(1);
    values.delete("t/deleted");
    values.set("t/new", null);
    return keys;
  });
  assert.deepEqual(seen, ["t/same", "t/changed", "t/deleted"]);
  assert.deepEqual(await map.range({ prefix: "t/" }), [["t/changed", [1]], ["t/new", null], ["t/same", [1, 2]]]);
  assert.deepEqual(await client.get("t/same"), before);

  const revision = await client.put("t/other", "1");
  await map.transact(["t/same", "t/none"], (values) => values.set("t/same", [1, 2]));
  assert.equal(await client.put("t/other", "2"), revision + 1n, "nothing was sent in between");
});

test("a function that fails or is misused writes nothing", async () => {
  const own = new Error("too few");
  for (const [change, error] of [
    [() => { throw own; }, (error) => error === own],
    [(values) => values.set("unnamed", 1), /"unnamed" in the default map, which is not among the keys/],
    [(values) => values.set("failed", NaN), /"failed".*NaN/],
    [async () => { throw own; }, /must not be async/],
    [() => void map.update("failed", increment), /update cannot be called in the function/],
  ]) {
    await assert.rejects(map.transact(["failed", "failed too"], (values) => change(values.set("failed too", 1))), error);
  }
  await assert.rejects(map.update("failed", () => {}), /must return the new value/);
  await assert.rejects(map.update("failed", async () => 1), /must not be async/);
  assert.deepEqual(await client.getMany(["failed", "failed too", "unnamed"]), [undefined, undefined, undefined]);
  assert.equal(await map.update("failed", increment), 1);
});

test("a function runs again if a key that it only read has changed", async () => {
  let runs = 0;
  await map.transact(["read", "written"], (values) => {
    if (++runs <= 3) meanwhile("put", "read", `${runs}`);
    values.set("written", values.get("read") ?? 0);
  });
  assert.deepEqual([runs, await map.get("written")], [4, 3]);
});

test("an update keeps the expiry, also one that is set meanwhile", async () => {
  await map.set("expiring", 0);
  let runs = 0;
  await map.update("expiring", (count) => {
    if (++runs === 1) meanwhile("extend", "expiring", "--ttl-ms", "3600000");
    return count + 1;
  });
  const { expiresAtMs } = await client.get("expiring");
  assert.deepEqual([runs, typeof expiresAtMs], [2, "number"]);
  assert.equal(await map.update("expiring", increment), 2);
  assert.equal((await client.get("expiring")).expiresAtMs, expiresAtMs);
});

test("the updates of one client queue in order, without conflicts", async () => {
  let runs = 0;
  const abort = new AbortController();
  const updates = times(200, (at) => client.map("other").typed("").update("queued", (count) => {
    runs += 1;
    return increment(count);
  }, at === 199 ? { signal: abort.signal } : {}));
  abort.abort();
  await assert.rejects(updates.pop(), (error) => error instanceof NotApplied && error.cause === abort.signal.reason);
  assert.deepEqual([await Promise.all(updates), runs], [times(199, increment), 199]);
});

test("500 updates of one key share a commit, and each runs in the context of its caller", async () => {
  const caller = new AsyncLocalStorage();
  const before = await client.put("shared", "[]");
  await Promise.all(times(500, (at) => caller.run(at, () => map.update("shared", (list) => [...list.slice(-2), caller.getStore()]))));
  caller.disable();
  const { valueText, revision } = await client.get("shared");
  // A slow machine needs several, since the functions of one commit have 50 ms.
  assert.deepEqual([valueText, revision - before < 25], ["[497,498,499]", true]);
});

test("an update that fails in a shared commit fails alone", async () => {
  const own = client.map("");
  const append = (text) => (list = []) => [...list, text];
  const results = Promise.allSettled([
    map.update("alone", append("first")),
    map.update("alone", (list) => list.push("thrown") && assert.fail("own")),
    map.update("alone", append(NaN)),
    own.typed("").update("alone", append("closed")),
    map.update("alone", append("x".repeat(1 << 20))),
    client.typed("", { parse: () => assert.fail("other type") }).update("alone", append("typed")),
    map.update("alone", append("last")),
  ]);
  own.close();
  const ends = (await results).map(({ value, reason }) => value?.join() ?? (reason.code || reason.name));
  assert.deepEqual(ends, ["first", "ERR_ASSERTION", "TypeError", "NotApplied", "TOO_LARGE", "DecodeError", "first,last"]);
});

test("updates and transactions of one key keep their order", async () => {
  const add = (text) => map.update("order", (all = "") => all + text);
  await Promise.all([add("a"), add("b"), map.transact(["order"], (all) => all.set("order", `${all.get("order")}c`)), add("d")]);
  assert.equal(await map.get("order"), "abcd");
});

test("calls work while the timers and the date are faked", async (context) => {
  context.mock.timers.enable({ apis: ["setTimeout", "setInterval", "setImmediate", "Date"] });
  await Promise.all([map.update("faked", increment), client.transact(async (tx) => tx.set(map, "faked", increment(await tx.get(map, "faked"))))]);
  for await (const value of map.values({ prefix: "faked" })) assert.equal(value, 2);
  await assert.rejects(client.transact(() => new Promise(() => {}), { timeoutMs: 10 }), NotApplied);
});

test("an update whose outcome is unknown is not repeated", async (context) => {
  const proxy = await startProxy(context, cluster.addresses[0]);
  const cutOff = new Client(proxy.address, { timeoutMs, discover: false });
  context.after(() => cutOff.close());
  await cutOff.put("unknown", "0");
  const abort = new AbortController();
  const update = cutOff.typed("").update("unknown", (count) => proxy.withhold() && count + 1, { signal: abort.signal });
  await until("the update is applied", async () => (await map.get("unknown")) === 1);
  abort.abort();
  await assert.rejects(update, OutcomeUnknown);
  proxy.cut();
  assert.equal(await cutOff.typed("").update("unknown", increment), 2);
});

for (const [name, clients] of [["that share a client", 1], ["with clients of their own", 64]]) {
  test(`64 callers ${name} lose nothing, and none starves, while leaders are killed`, async (context) => {
    const three = await Cluster.start(context, { insecure: true });
    const all = times(clients, () => new Client(three.addresses, { timeoutMs }));
    context.after(() => all.forEach((each) => each.close()));
    const accounts = times(8, (at) => `account/${at}`);
    const expected = new Map(accounts.map((account) => [account, 0]));
    const move = (values, from, to, amount) => values.set(from, (values.get(from) ?? 0) - amount).set(to, (values.get(to) ?? 0) + amount);
    const counts = [];
    const round = async (caller) => {
      const bank = all[caller % clients].typed("bank");
      counts.push(await bank.update("counter", increment));
      const [from, to] = [accounts[caller % 8], accounts[(caller + 1 + (counts.length % 7)) % 8]];
      await bank.transact([from, to], (values) => move(values, from, to, caller + 1));
      move(expected, from, to, caller + 1);
    };
    for (let kills = 0; kills < 2; kills += 1) {
      // Four callers never rest, and the others have to finish in spite of them.
      let isOver = false;
      const busy = times(4, async (caller) => {
        while (!isOver) await round(caller);
      });
      const before = counts.length;
      const leader = await three.leader();
      const others = Promise.all(times(60, (at) => round(4 + at)));
      const killed = until("updates succeed", () => counts.length > before + 4).then(() => three.kill(leader));
      await Promise.all([Promise.all([others, killed]).finally(() => (isOver = true)), ...busy]);
      await three.revive(leader);
    }
    assert.deepEqual(counts.sort((a, b) => a - b), times(counts.length, increment));
    assert.deepEqual(new Map(await all[0].typed("bank").entries()), expected.set("counter", counts.length));
  });
}
