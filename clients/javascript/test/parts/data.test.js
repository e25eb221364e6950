// What callers pass becomes messages, or an error that names the mistake.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Entry, extend, put, putMessage, rangeMessage } from "../../src/data.cjs";
import { readToken } from "../../src/network/tls.cjs";

test("misspelled options are refused, not ignored", () => {
  assert.throws(() => extend("lock", { ttl: 5000 }), /no option ttl, only ttlMs/);
  assert.throws(() => put("key", "value", { ttl: 5000 }), /no option ttl/);
  assert.throws(() => putMessage({ key: "key", value: "value", ttl: 5000 }), /an entry has no ttl/);
  assert.throws(() => rangeMessage({ prefx: "user/" }), /a range has no prefx/);
  assert.throws(() => extend("lock", { ttlMs: 0 }), RangeError);
  assert.deepEqual(extend("k").extend, { key: "aw==", ttlMs: "0" });
});

test("an entry that was read can be written again, unless that would drop its expiry", () => {
  const stored = { key: "aw==", value: "dg==" };
  assert.deepEqual(putMessage(new Entry({ ...stored, revision: "7" })), stored);
  const expiring = new Entry({ ...stored, revision: "7", expiresAtMs: "9" });
  assert.throws(() => putMessage(expiring), { name: "TypeError", message: /add ttlMs/ });
  assert.deepEqual(putMessage({ ...expiring, ttlMs: 5 }), { ...stored, ttlMs: "5" });
});

test("a token is found in what `raftmap token` printed", () => {
  assert.equal(readToken("raftmap~ann~c2VjcmV0\n\ntokens = []\n"), "raftmap~ann~c2VjcmV0");
});
