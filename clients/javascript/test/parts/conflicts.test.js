// What follows conflicts: the order in a client's queues, the turn at the leader, and the error.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../../src/index.js";
import { placeOf } from "../../src/typed/draft.cjs";
import { KeyQueues } from "../../src/typed/key-queues.cjs";
import { until } from "../servers.js";
import { Refusal, startMock } from "./mock.js";

const entryAt = (revision) => ({ entry: { key: "YQ==", value: "MQ==", revision: `${revision}` } });
const FOUND = { revision: "5", results: [entryAt(5)] };
const granted = ({ turn }) => ({ ...FOUND, turn });

/** By default, only a commit in a turn succeeds. */
async function start(context, answers) {
  const mock = await startMock(context, { Txn: FOUND, Take: granted, Commit: ({ turn }) => ({ succeeded: turn !== undefined }), ...answers });
  const owner = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => owner.close());
  const sent = (name) => mock.requests.filter(({ method }) => method === name).map(({ request }) => request);
  const turnsOf = (requests) => requests.map(({ turn }) => turn);
  const [taken, released] = [() => turnsOf(sent("Take")), () => turnsOf(sent("Commit").filter(({ maps }) => !maps))];
  return { client: owner.map(""), sent, taken, released };
}

const INCREMENTS = {
  "client.transact": (client, options) => client.transact(async (tx) => tx.set(client.typed("m"), "a", await tx.get(client.typed("m"), "a") + 1), options),
  "map.transact": (client, options) => client.typed("m").transact(["a"], (values) => values.set("a", values.get("a") + 1), options),
  "update": (client, options) => client.typed("m").update("a", (count) => count + 1, options),
};

test("a call runs once no earlier one collides with it", () => {
  const queues = new KeyQueues();
  const place = placeOf("m", "a");
  const tickets = ["r", "r", "w", "w", "r", "rw", "r", "rw", "rw"].map((use) => queues.join([{ place, reads: use.includes("r"), writes: use.includes("w") }]));
  const admittedAfter = (...leaving) => {
    for (const at of leaving) tickets[at].leave();
    return tickets.flatMap(({ isAdmitted }, at) => (isAdmitted ? [at] : [])).length;
  };
  const admitted = [[], [0], [1], [2, 3], [5], [4, 6], [7]].map((leaving) => admittedAfter(...leaving));
  // The ticket 5 leaves while it waits, so the readers before and after it run together.
  assert.deepEqual(admitted, [2, 2, 4, 5, 6, 7, 8]);
  tickets[8].leave();
  assert.equal(queues.size, 0);
});

test("a turn names the keys that are read and those that are written", async (context) => {
  const { client, sent, taken } = await start(context);
  await client.transact(async (tx) => tx.set(client.typed("log"), "b", await tx.get(client.typed("prices"), "a")));
  assert.deepEqual(sent("Take").map(({ maps }) => maps), [[{ map: "prices", read: ["YQ=="] }, { map: "log", written: ["Yg=="] }]]);
  assert.deepEqual(sent("Commit").map(({ turn }) => turn), [undefined, undefined, ...taken()]);
});

test("a turn names the whole ranges and the added keys, and ends if the call is cancelled", async (context) => {
  const Get = { revision: "5", ranges: [{ keys: "1", newestRevision: "5" }] };
  const { client, sent, taken, released } = await start(context, { Get, Take: ({ turn }) => ({ revision: "5", turn }) });
  const abort = new AbortController();
  await assert.rejects(client.transact(async (tx) => {
    await tx.values(client.typed("m"), { prefix: "a", limit: 1 });
    tx.add(client.typed("n"), "b", 1);
    if (taken().length > 0) await new Promise(() => abort.abort());
  }, { signal: abort.signal }), { name: "NotApplied", message: /aborted/ });
  assert.deepEqual(sent("Take").map(({ maps }) => maps), [[{ map: "n", written: ["Yg=="] }, { map: "m", ranges: [{ start: "YQ==", end: "Yg==" }] }]]);
  assert.deepEqual(released(), taken());
});

for (const [name, increment] of Object.entries(INCREMENTS)) {
  for (const ending of ["its signal", "its timeout", "the close of its map's client"]) {
    test(`${name} releases a turn whose response has not arrived at ${ending}`, async (context) => {
      const { client, taken, released } = await start(context, { Take: undefined });
      const abort = new AbortController();
      const failed = assert.rejects(increment(client, ending === "its timeout" ? { timeoutMs: 2000 } : { signal: abort.signal }), { name: "NotApplied" });
      await until("it asks for a turn", () => taken().length > 0);
      if (ending === "its signal") abort.abort();
      else if (ending !== "its timeout") client.close();
      await failed;
      await until("it releases the turn", () => taken().every((turn) => released().includes(turn)));
    });
  }

  test(`${name} releases its turn if the commit is refused`, async (context) => {
    const { client, taken, released } = await start(context, { Commit: ({ turn }) => (turn ? new Refusal("INVALID") : {}) });
    await assert.rejects(increment(client), { code: "INVALID" });
    assert.deepEqual([taken().length, released()], [1, taken()]);
  });

  test(`${name} fails if the servers do not know a call`, async (context) => {
    const { client, taken } = await start(context, { Take: new Refusal("UNSUPPORTED") });
    await assert.rejects(increment(client), { name: "NotApplied", code: "UNSUPPORTED", isFinal: true });
    assert.equal(taken().length, 1);
  });
}

test("each request for a turn has its own ID, and a failed one is released", async (context) => {
  const failures = [new Refusal("DEADLINE"), new Refusal("OVERLOADED", "turn"), new Refusal("TOO_LARGE")];
  const { client, sent, taken, released } = await start(context, { Take: (request) => failures.shift() ?? granted(request) });
  assert.equal(await INCREMENTS.update(client), 2);
  await until("three turns are released", () => released().length === 3);
  assert.deepEqual([new Set(taken()).size, new Set(released())], [4, new Set(taken().slice(0, 3))]);
  assert.deepEqual(sent("Take").map(({ maps }) => maps[0].written), [["YQ=="], ["YQ=="], ["YQ=="], undefined]);
});

for (const changes of [true, false]) {
  test(`an error about conflicts names ${changes ? "only the key that has changed" : "no key if none is seen to change"}`, async (context) => {
    let revision = 3;
    const found = () => ({ revision: "5", results: [entryAt(2), entryAt(changes ? revision++ : revision)] });
    const { client } = await start(context, { Get: found, Txn: found, Take: found, Commit: {} });
    const [one, two] = [client.typed("m"), client.typed("n")];
    const results = await Promise.allSettled([
      client.transact(async (tx) => tx.set(one, "b", (await tx.getMany(one, ["a", "b"])).length), { timeoutMs: 2000 }),
      two.transact(["a", "b"], (values) => values.clear(), { timeoutMs: 2000 }),
    ]);
    for (const { reason: { name, reason } } of results) {
      assert.deepEqual([name, reason.match(/"[ab]"/g), reason.includes("other writers")], ["NotApplied", changes ? ['"b"'] : null, changes]);
    }
  });
}
