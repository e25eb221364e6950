// A typed map never changes a key or a value silently.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Coding } from "../../src/typed/coding.cjs";
import { keepFields } from "../../src/typed/kept-fields.cjs";

const shared = (name) => JSON.parse(readFileSync(new URL(`../../../../tests/typed/${name}.json`, import.meta.url), "utf8"));

/** What an update with these options writes. */
function updated(options, stored, change) {
  const coding = new Coding("m", options);
  const opened = coding.open("k", Buffer.from(stored));
  return `${coding.rewrite("k", change(opened.value), opened).bytes}`;
}

const json = new Coding("m", {});
const decode = (stored, coding = json) => coding.decodeValue("k", { key: Buffer.from("k"), value: Buffer.from(stored) });

test("what JSON would change is refused, with its place", () => {
  const cycle = {};
  cycle.self = cycle;
  for (const [value, reason] of [
    [undefined, /undefined stands for a missing key/],
    [{ a: [1, { b: NaN }] }, /cannot hold NaN \(at value\.a\[1\]\.b\)/],
    [-Infinity, /-Infinity/],
    [new Array(1), /undefined \(at value\[0\]\)/],
    [new Map([[1, 2]]), /a Map/],
    [[new Set()], /a Set/],
    [new Date(), /a Date: pass a parse function/],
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
  assert.equal(`${json.encodeValue("k", Object.assign(Object.create(null), { a: -0, b: undefined }))}`, '{"a":0}');
});

test("numbers are exact, or an error", () => {
  for (const raw of ["9007199254740993", "1e999"]) assert.throws(() => json.encodeValue("k", [JSON.rawJSON(raw)]), { name: "TypeError", message: /raw number/ });
  assert.equal(`${json.encodeValue("k", ["9007199254740991", "1.10"].map(JSON.rawJSON))}`, "[9007199254740991,1.10]");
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

test("a write stores the result of parse, if that reads back as it is", () => {
  class User {}
  for (const [parse, value, stored] of [
    [({ name, id = 7 }) => ({ name, id }), { name: "Ann", password: "secret" }, '{"name":"Ann","id":7}'],
    [(user) => Object.assign(new User(), user), { name: "Ann" }, '{"name":"Ann"}'],
    [(cents) => cents / 100, 500, "500"],
  ]) {
    assert.equal(`${new Coding("m", { parse }).encodeValue("k", value)}`, stored);
  }
});

test("a date is stored only if parse makes a date of its text", () => {
  const only = (test, convert) => ({ at }) => (test(at) ? { at: convert(at) } : assert.fail("another type"));
  const [isText, isDate, same, toDate] = [(at) => typeof at === "string", (at) => at instanceof Date, (at) => at, (at) => new Date(at)];
  const encode = (parse, at = new Date(0)) => `${new Coding("m", { parse }).encodeValue("k", { at })}`;
  for (const parse of [only(Boolean, toDate), only(isText, toDate)]) assert.equal(encode(parse), '{"at":"1970-01-01T00:00:00.000Z"}');
  for (const parse of [only(isDate, same), only(Boolean, same)]) assert.throws(() => encode(parse), /a Date \(at value\.at\): pass a parse/);
  assert.throws(() => encode(only(isText, same)), /another type/);
  assert.throws(() => encode(only(Boolean, toDate), new Date(NaN)), /an invalid Date/);
});

test("a value of Temporal is stored only if parse makes the same type of its text", () => {
  const texts = {
    Instant: "2027-01-05T10:00:00.123456789Z",
    ZonedDateTime: "2027-01-05T10:00:00+01:00[Europe/Berlin]",
    PlainDate: "2027-01-05",
    PlainTime: "10:00:00",
    PlainDateTime: "2027-01-05T10:00:00",
    PlainYearMonth: "2027-01",
    PlainMonthDay: "01-05",
    Duration: "P1DT2H",
  };
  for (const [type, text] of Object.entries(texts)) {
    const { from } = Temporal[type];
    for (const parse of [from, (given) => (typeof given === "string" ? from(given) : assert.fail("not text"))]) {
      const coding = new Coding("m", { parse });
      assert.equal(`${coding.encodeValue("k", from(text))}`, `"${text}"`);
      assert.ok(decode(`"${text}"`, coding) instanceof Temporal[type]);
    }
    for (const coding of [json, new Coding("m", { parse: (given) => given })]) {
      assert.throws(() => coding.encodeValue("k", from(text)), new RegExp(`cannot hold a Temporal.${type}: pass a parse`));
    }
  }
  const toDay = new Coding("m", { parse: (given) => (typeof given === "string" ? Temporal.PlainDate.from(given) : given) });
  assert.throws(() => toDay.encodeValue("k", Temporal.PlainDateTime.from("2027-01-05T00:00")), TypeError);
  const parse = ({ day, at }) => ({ day: Temporal.PlainDate.from(day), at: Temporal.Instant.from(at) });
  const stored = (day) => `{"day":"${day}","at":"2027-01-05T10:00:00+01:00","x":1}`;
  assert.equal(updated({ parse }, stored("2027-01-05"), (value) => ({ ...value, day: value.day.add({ days: 1 }) })), stored("2027-01-06"));
});

test("unknown fields are kept or refused as in the other languages", () => {
  for (const { name, written, ...values } of shared("kept-fields").cases) {
    const [stored, before, after] = [values.stored, values.before, values.after].map((value) => Buffer.from(JSON.stringify(value)));
    const merge = () => JSON.parse(keepFields({ stored, before, after }, () => undefined));
    if (written) assert.deepEqual(merge(), written, name);
    else assert.throws(merge, /value.*\.\w is unknown to this map's type.*add the field/, name);
  }
});

test("an update keeps unknown fields with any type, but no alias of a known one", () => {
  class Counter {
    constructor({ n }) {
      this.n = n;
    }
  }
  const codec = { encode: JSON.stringify, decode: (bytes) => ({ n: JSON.parse(bytes).n }) };
  const next = ({ n }) => ({ n: n + 1 });
  for (const [options, stored, written, change = next] of [
    [{ parse: ({ n }) => ({ n }) }, '{ "__proto__": {"a": "}\\""}, "n": 1 }', '{"n":2,"__proto__":{"a":"}\\""}}'],
    [{ parse: (value) => new Counter(value) }, '{"n":1,"x":1.0}', '{"n":2,"x":1.0}'],
    [{ codec }, '{"n":1,"id":18446744073709551615}', '{"n":2,"id":18446744073709551615}'],
    [{ parse: ({ count, n }) => ({ n: count ?? n }) }, '{"count":1,"x":0}', '{"n":2,"x":0}'],
    [{ parse: ({ set }) => ({ set: set.toSorted() }) }, '{"set":[2,1],"x":0}', '{"set":[2],"x":0}', ({ set }) => ({ set: set.slice(1) })],
  ]) {
    assert.equal(updated(options, stored, change), written);
  }
  const sorted = { parse: (items) => items.map(({ n }) => ({ n })).sort((a, b) => a.n - b.n) };
  assert.throws(() => updated(sorted, '[{"n":2,"x":2},{"n":1,"x":1}]', (items) => items.slice(1)), /"k" in the map "m": value\[0\]\.x is unknown/);
});

test("the everyday values of other languages survive an update", () => {
  const { values, other_forms: others } = shared("everyday");
  for (const { kind, stored } of [...values, ...others, { stored: "1.0" }]) {
    const withDates = (record) => ({ ...record, it: /^(date|.*datetime)$/.test(kind) ? new Date(record.it) : record.it });
    for (const options of [{}, { parse: withDates }, { parse: ({ n }) => ({ n }) }]) {
      assert.equal(updated(options, `{"n":1,"it":${stored}}`, (record) => ({ ...record, n: 2 })), `{"n":2,"it":${stored}}`);
    }
    assert.equal(updated({}, `[{"n":1,"it":${stored}}]`, ([record]) => [{ ...record, n: 2 }]), `[{"n":2,"it":${stored}}]`);
  }
});
