import assert from "node:assert/strict";
import { test } from "node:test";
import { Watch } from "../../src/watch/watch.cjs";

const base64 = (text) => Buffer.from(text).toString("base64");
const put = (key, revision) => ({ revision, cause: "PUT", entry: { key: base64(key), revision } });
const told = (changes) => changes && [changes.reset, changes.changes.map(({ keyText }) => keyText).join(), changes.revision];
const watch = (after = 0) => new Watch("p", { after, keysOnly: true });

test("what is not complete is held back, also over a break", () => {
  const watching = watch();
  assert.deepEqual(watching.message, { ranges: [{ start: base64("p"), end: base64("q") }], after: "0", from: "", keysOnly: true });
  assert.equal(watching.take({ reset: true, changes: [put("pa", "1")], next: "here" }), undefined);
  assert.deepEqual([watching.message.after, watching.message.from], ["0", "here"]);
  assert.deepEqual(told(watching.take({ changes: [put("pb", "2")], through: "7" })), [true, "pa,pb", 7n]);
  assert.deepEqual([watching.message.after, watching.message.from], ["7", ""]);
  assert.equal(watching.take({ through: "9" }), undefined);
  assert.equal(watching.message.after, "9");
  assert.deepEqual(told(watching.take({ reset: true, through: "10" })), [true, "", 10n], "all entries are gone");
});

test("a reset takes back what was held", () => {
  const watching = watch(5n);
  assert.equal(watching.take({ changes: [put("pa", "6")], next: "here" }), undefined);
  assert.deepEqual(told(watching.take({ reset: true, changes: [put("pb", "8")], through: "8" })), [true, "pb", 8n]);
});

test("the cluster's time goes back only with a reset", () => {
  const watching = watch();
  const timeMs = (/** @type {{ reset?: boolean, clusterTimeMs?: string }} */ page) => watching.take({ changes: [put("pa", "1")], through: "1", ...page }).timeMs;
  const pages = [{ reset: true, clusterTimeMs: "5" }, {}, { clusterTimeMs: "4" }, { clusterTimeMs: "7" }, { reset: true, clusterTimeMs: "6" }];
  assert.deepEqual(pages.map(timeMs), [5, 5, 5, 7, 6]);
});

test("a range without keys is refused", () => {
  assert.throws(() => new Watch({ start: "b", end: "a" }, { after: 0, keysOnly: false }), RangeError);
});
