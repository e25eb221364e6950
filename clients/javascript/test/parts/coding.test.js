// A typed map never changes a key or a value silently.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Coding } from "../../src/typed/coding.cjs";

const json = new Coding("m", {});
const decode = (stored, coding = json) => coding.decodeValue("k", { key: Buffer.from("k"), value: Buffer.from(stored) });

test("what JSON would change is refused, with its place", () => {
  const cycle = {};
  cycle.self = cycle;
  for (const [value, reason] of [
    [undefined, /undefined stands for a missing key/],
    [{ a: [1, { b: NaN }] }, /cannot hold NaN \(at value\.a\[1\]\.b\)/],
    [-Infinity, /-Infinity/],
    [{ a: undefined }, /undefined \(at value\.a\)/],
    [new Array(1), /undefined \(at value\[0\]\)/],
    [new Map([[1, 2]]), /a Map/],
    [[new Set()], /a Set/],
    [new Date(), /a Date/],
    [Buffer.of(1), /a Buffer/],
    [new (class User {})(), /a User/],
    [Object.create({ inherited: 1 }), /an object/],
    [Promise.resolve(1), /a Promise/],
    [{ toJSON: () => 1 }, /a function/],
    [1n, /a bigint/],
    [Symbol(), /a symbol/],
    [{ "\ud83e": 1 }, /surrogate/],
    [cycle, /contains itself/],
  ]) {
    assert.throws(() => json.encodeValue("k", value), (error) => error instanceof TypeError && /"k" in the map "m"/.test(error.message) && reason.test(error.message));
  }
  assert.equal(`${json.encodeValue("k", Object.assign(Object.create(null), { a: -0 }))}`, '{"a":0}');
});

test("numbers are exact, or an error", () => {
  const value = [2 ** 53 - 1, -(2 ** 60), 1e300, 0.1 + 0.2, '"9007199254740993\\', 5e-324];
  const stored = json.encodeValue("k", value);
  assert.equal(`${stored}`, '[9007199254740991,-1.152921504606847e+18,1e+300,0.30000000000000004,"\\"9007199254740993\\\\",5e-324]');
  assert.deepEqual(decode(stored), value);
  for (const text of ["9007199254740993", '{"id":-18446744073709551615}', "[1e999]"]) assert.throws(() => decode(text), /too large for a number/);
  assert.throws(() => decode(Buffer.of(0x22, 0xff, 0x22)), /not UTF-8/);
});

test("a check or a codec that does not return the value is refused", () => {
  for (const [options, reason] of [
    [{ parse: Number.isInteger }, /parse must return the value or throw, but it returned true/],
    [{ parse: () => {} }, /returned undefined/],
    [{ parse: async (value) => value }, /parse must not be async/],
    [{ codec: { encode: () => 1, decode: () => {} } }, /decode must return the value|must be a string or a Uint8Array/],
  ]) {
    assert.throws(() => decode("1", new Coding("m", options)), reason);
    assert.throws(() => new Coding("m", options).encodeValue("k", 1), reason);
  }
});

test("a key of another type is refused", () => {
  for (const [keys, key, reason] of [
    ["string", 1, /must be a string, not a number: .*\{ keys: "number" \}/],
    ["string", undefined, /not undefined$/],
    ["number", "1", /must be a number/],
    ["number", 1.5, /not a safe integer/],
    ["number", 2 ** 53, /not a safe integer/],
    ["bigint", 1, /must be a bigint/],
    ["bigint", 2n ** 64n, /not between/],
    ["bigint", -(2n ** 63n) - 1n, /not between/],
  ]) {
    assert.throws(() => new Coding("m", { keys }).encodeKey(key), reason);
  }
  assert.throws(() => json.decodeKey({ key: Buffer.of(0xff) }), /not UTF-8/);
});
