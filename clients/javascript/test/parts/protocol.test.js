import assert from "node:assert/strict";
import { test } from "node:test";
import { Envelopes, envelope, failureIn } from "../../src/network/protocol.cjs";

test("the messages of a stream are read from whatever pieces arrive", () => {
  const end = envelope('{"error":1}');
  end[0] = 2;
  const bytes = Buffer.concat([envelope('{"a":1}'), envelope("{}"), end]);
  for (let size = 1; size <= bytes.length; size += 1) {
    const envelopes = new Envelopes();
    const read = [];
    for (let at = 0; at < bytes.length; at += size) {
      envelopes.add(bytes.subarray(at, at + size));
      for (let next = envelopes.next(); next; next = envelopes.next()) read.push(next);
    }
    assert.deepEqual(read, [
      { isEnd: false, message: { a: 1 } },
      { isEnd: false, message: {} },
      { isEnd: true, message: { error: 1 } },
    ]);
  }
});

test("a failure is read from the details of an error, and newer fields are skipped", () => {
  const bytes = Buffer.concat([
    Buffer.from("\x0a\x03why\x10\x01\x20\x02\x2a\x04keys\x30"),
    Buffer.of(0x80, 0x80, 0x80, 0x02, 0x38, 0x46), // limit: 4 MiB, retry_after_ms: 70
    Buffer.from("\x42\x01?\x48\x01\x51\x0a\x02no\x0a\x02no\x5d\x0a\x02no"), // fields 8 to 11, which look like field 1 inside
  ]);
  const details = [{ type: "other", value: "" }, { type: "raftmap.v1.Failure", value: bytes.toString("base64").replace(/=+$/, "") }];
  const failure = { reason: "why", isNotApplied: true, code: "TOO_LARGE", field: "keys", limit: 4 << 20, retryAfterMs: 70 };
  assert.deepEqual(failureIn({ details }), failure);
  for (let length = 0; length < bytes.length; length += 1) {
    failureIn({ details: [{ type: "raftmap.v1.Failure", value: bytes.subarray(0, length).toString("base64") }] });
  }
  for (const error of [undefined, null, "<html>", {}, { details: "no list" }]) assert.equal(failureIn(error), undefined);
});
