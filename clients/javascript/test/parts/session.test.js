import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../../src/index.js";
import { Session } from "../../src/session.cjs";
import { NOT_FOUND, Refusal, startMock } from "./mock.js";

test("responses are acknowledged below the oldest write in progress", () => {
  const session = new Session({ sessionId: "7", maxInFlight: 8 });
  const [first, second, third] = [session.begin(), session.begin(), session.begin()];
  assert.deepEqual(session.tag(third), { sessionId: "7", sequence: "3", acknowledgedBelow: "1" });
  session.end(second);
  assert.equal(session.tag(third).acknowledgedBelow, "1");
  session.end(first);
  assert.equal(session.tag(third).acknowledgedBelow, "3");
});

test("a slow write holds back those that are too far ahead of it", () => {
  const session = new Session({ sessionId: "7", maxInFlight: 3 });
  const slow = session.begin();
  session.end(session.begin());
  session.end(session.begin());
  assert.equal(session.begin(), undefined);
  session.end(slow);
  assert.equal(session.begin(), 4);
});

test("a forgotten session is replaced, but a write that may have been applied is not repeated in the next one", async (context) => {
  const forgotten = new Refusal("SESSION_UNKNOWN");
  // An error that is not from a server leaves the outcome unknown.
  const answers = [forgotten, { revision: "5" }, NOT_FOUND, forgotten];
  let sessions = 0;
  const mock = await startMock(context, { OpenSession: () => ({ sessionId: `${++sessions}` }), Put: () => answers.shift() });
  const client = new Client(mock.address, { timeoutMs: 60_000 });
  context.after(() => client.close());
  assert.equal(await client.put("a", "1"), 5n);
  await assert.rejects(client.put("a", "2"), { name: "OutcomeUnknown", code: "SESSION_UNKNOWN" });
  assert.deepEqual(mock.requests.flatMap(({ request }) => request.session?.sessionId ?? []), ["1", "2", "2", "2"]);
});
