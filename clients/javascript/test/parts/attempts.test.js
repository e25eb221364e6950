import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Attempts, Failed } from "../../src/attempts.cjs";
import { NotApplied, OutcomeUnknown } from "../../src/errors.cjs";

const call = (more = {}) => new Attempts({ now: 0, isWrite: true, timeoutMs: 10_000, attemptTimeoutMs: 2000, ...more });
const refused = (code, more = {}) => {
  return Failed.refused("a:1", { reason: "why", isNotApplied: true, code, field: "", limit: 0, retryAfterMs: 0, ...more });
};
const lost = new Failed("the connection was lost", { server: "a:1", maybeApplied: true });

const protocol = new URL("../../../../crates/proto/proto/", import.meta.url);
const table = JSON.parse(readFileSync(new URL("retry.json", protocol), "utf8"));

test("failures are retried as the table of all clients says", () => {
  const codes = /enum Code \{([^}]*)\}/.exec(readFileSync(new URL("map.proto", protocol), "utf8"))[1].match(/[A-Z_]+(?= = \d)/g);
  assert.deepEqual(Object.keys(table.failures), codes);
  const names = { elsewhere: "elsewhere", again: "again", new_session: "new session", end: "end" };
  for (const [code, row] of Object.entries(table.failures)) {
    const failed = refused(code, { isNotApplied: false });
    const { next, next_in_scan: inScan = next, maybe_applied: maybeApplied = true } = row;
    const found = [failed, failed.inScan()].map(({ facts }) => facts.next);
    assert.deepEqual(found, [next, inScan].map((name) => names[name]), code);
    assert.equal(failed.facts.maybeApplied, maybeApplied, code);
  }
  const { next, maybeApplied } = refused("99", { isNotApplied: false }).facts;
  assert.deepEqual([next, maybeApplied], ["end", true], "an unknown code");
});

test("a call ends with its first final failure", () => {
  const attempts = call();
  assert.notEqual(attempts.record(refused("NO_LEADER"), 0, 0), undefined);
  assert.equal(attempts.record(refused("DENIED"), 0, 0), undefined);
  assert.equal(attempts.error().isFinal, true);
});

test("a write was not applied only if no attempt may have been", () => {
  for (const [failures, expected] of [
    [[refused("NO_LEADER"), refused("DENIED")], NotApplied],
    [[lost, refused("DENIED")], OutcomeUnknown],
    [[refused("NO_LEADER"), refused("LEADERSHIP_LOST", { isNotApplied: false }), refused("DENIED")], OutcomeUnknown],
  ]) {
    const attempts = call();
    for (const failed of failures) attempts.record(failed, 0, 0);
    assert.equal(attempts.error().constructor, expected);
  }
  const read = call({ isWrite: false });
  read.record(lost, 0, 0);
  assert.equal(read.error().constructor, NotApplied);
});

test("a write moves to another session only if it cannot have been applied in the old one", () => {
  const forgotten = refused("SESSION_UNKNOWN", { isNotApplied: false });
  assert.equal(call().record(forgotten, 0, 0), 0);
  const attempts = call();
  attempts.record(lost, 0, 0);
  assert.equal(attempts.record(forgotten, 0, 0), undefined);
  assert.ok(attempts.error() instanceof OutcomeUnknown);
  assert.equal(attempts.error().code, "SESSION_UNKNOWN");
});

test("pauses grow up to a limit, and are as long as the server asks", () => {
  const pauses = (failed, count) => {
    const attempts = call({ timeoutMs: Infinity });
    return Array.from({ length: count }, () => attempts.record(failed, 0, 1));
  };
  assert.deepEqual(pauses(lost, 9), [0, 20, 40, 80, 160, 320, 500, 500, 500]);
  assert.deepEqual(pauses(refused("OVERLOADED"), 2), [10, 20]);
  assert.deepEqual(pauses(refused("OVERLOADED", { retryAfterMs: 70 }), 1), [80]);
  assert.deepEqual(pauses(refused("NO_LEADER", { retryAfterMs: 1e9 }), 1), [5000]);
});

test("a call ends when its next attempt would be too late, and tells what a server said", () => {
  const attempts = call();
  assert.equal(attempts.record(refused("NO_QUORUM"), 9000, 0), 0);
  assert.equal(attempts.record(refused("DEADLINE"), 10_000, 0), undefined);
  const error = attempts.error();
  assert.equal(error.message, "why; gave up after 10000 ms (NO_QUORUM, server a:1, 2 attempts)");
  assert.deepEqual([error.code, error.attempts, error.isFinal], ["NO_QUORUM", 2, false]);
});

test("an attempt has the time of an attempt, more for a large request, and no more than the call", () => {
  assert.equal(call().attemptTimeoutMs(0), 2000);
  assert.equal(call().attemptTimeoutMs(0, 1_000_000), 4000);
  assert.equal(call().attemptTimeoutMs(9500, 1_000_000), 500);
  assert.equal(call().attemptTimeoutMs(10_500), 1);
});

test("attempts get longer while servers run out of time", () => {
  const attempts = new Attempts({ now: 0, isWrite: true, timeoutMs: 10_000, attemptTimeoutMs: 2000 });
  const after = (/** @type {string} */ code) => {
    attempts.record(new Failed("why", { server: "a:1", code, isTimeout: true }), 0, 0);
    return attempts.attemptTimeoutMs(0);
  };
  assert.deepEqual(["", "DEADLINE", "NO_LEADER", "DEADLINE", "DEADLINE"].map(after), [2000, 4000, 4000, 8000, 10_000]);
  assert.equal(attempts.attemptTimeoutMs(0, 0, 500, true), 2500, "a request that waits at its server keeps its time");
});

test("a write that was held for a turn gets more time", () => {
  const attempts = call();
  const after = (field) => {
    attempts.record(refused("OVERLOADED", { field }), 0, 0);
    return attempts.attemptTimeoutMs(0);
  };
  assert.deepEqual(["", "turn", "turn"].map(after), [2000, 4000, 8000]);
});
