// Converts between what callers use and the messages of map.proto in JSON, where bytes are base64 and 64-bit integers are text.

"use strict";

const { BOUNDS, isRange, isRecord, kindOf, positive, refuseMore, requireInteger, requireOptions, withoutIndex } = require("./arguments.cjs");
const { dataJson, number } = require("./json.cjs");
const { SEES_OWN_WRITES } = require("./network/home.cjs");

/**
 * A key or a value: text, which is stored as UTF-8, or bytes.
 * @typedef {string | Uint8Array} Data
 */

/**
 * A `Buffer`. TypeScript projects without the types of Node.js see it as a `Uint8Array`.
 * @typedef {typeof globalThis extends { Buffer: { from(text: string): infer B } } ? B : Uint8Array} Bytes
 */

/**
 * @param {Data} data
 * @param {string} what
 * @returns {Bytes}
 */
function toBytes(data, what) {
  if (typeof data === "string") {
    // UTF-8 has no half characters: different keys would become the same one.
    if (!data.isWellFormed()) throw new TypeError(`${what} contains half of a surrogate pair: use bytes for data that is not text`);
    return Buffer.from(data);
  }
  if (ArrayBuffer.isView(data)) return /** @type {Bytes} */ (Buffer.from(data.buffer, data.byteOffset, data.byteLength));
  throw new TypeError(`${what} must be a string or a Uint8Array`);
}

/** @param {Data} key */
const keyMessage = (key) => toBytes(key, "a key").toString("base64");

/** @param {Data} value */
const valueMessage = (value) => toBytes(value, "a value").toString("base64");

/** A misspelled property would be ignored, and an expiry or a bound with it. @param {object} object @param {string} what @param {string[]} names */
function refuseUnknown(object, what, names) {
  const unknown = Object.keys(object).find((name) => !names.includes(name));
  if (unknown !== undefined) throw new TypeError(`${what} has no ${unknown}, only ${names.join(", ")}`);
}

/** What all calls take. */
const CALL_OPTIONS = ["timeoutMs", "attemptTimeoutMs", "signal"];
const READ_OPTIONS = [...CALL_OPTIONS, "stale", "minRevision"];

/** @param {import("./client.cjs").ReadOptions} options @returns {{ consistency?: string, minRevision?: string, [mark: symbol]: true }} */
function freshness(options) {
  const { stale = false, minRevision } = options;
  const fields = { consistency: stale ? "STALE" : undefined, minRevision: minRevision === undefined ? undefined : `${BigInt(minRevision)}` };
  return stale && SEES_OWN_WRITES in options ? { ...fields, [SEES_OWN_WRITES]: true } : fields;
}

/** @typedef {{ key: string, value?: string, revision: string, expiresAtMs?: string }} EntryMessage */

/** A key with its value. */
class Entry {
  /** @param {EntryMessage} message */
  constructor({ key, value = "", revision, expiresAtMs }) {
    /** The key, as it is stored. @type {Bytes} */
    this.key = Buffer.from(key, "base64");
    /** The value, as it is stored. Empty with `keysOnly`. @type {Bytes} */
    this.value = Buffer.from(value, "base64");
    /** The revision of the write that set the value. */
    this.revision = BigInt(revision);
    if (expiresAtMs) {
      /** When the key expires, by the cluster's clock, in milliseconds since 1970. Missing if it does not expire. @type {number | undefined} */
      this.expiresAtMs = Number(expiresAtMs);
    }
  }

  /** The key as text. */
  get keyText() {
    return this.key.toString();
  }

  /** The value as text. */
  get valueText() {
    return this.value.toString();
  }

  /** For `JSON.stringify`: key and value as text. Those that are no text are in `keyBase64` and `valueBase64`. */
  toJSON() {
    const { key, value, revision, expiresAtMs } = this;
    return { ...dataJson("key", key), ...dataJson("value", value), revision: number(revision), expiresAtMs };
  }
}

/** @param {{ entry?: EntryMessage }} result */
const entryIn = ({ entry }) => (entry ? new Entry(entry) : undefined);

/**
 * @typedef {object} NewEntry
 * @property {Data} key The key to set.
 * @property {Data} value Its new value.
 * @property {number} [ttlMs] After how many milliseconds the key expires. Without it, the key does not expire.
 */

// An entry that was read can be written again. Its revision has no effect.
const ENTRY_PROPERTIES = ["key", "value", "ttlMs", "revision", "expiresAtMs"];

/** @param {NewEntry} entry */
function putMessage(entry) {
  if (!isRecord(entry)) throw new TypeError(`an entry must be an object such as { key, value }, not ${kindOf(entry)}`);
  refuseUnknown(entry, "an entry", ENTRY_PROPERTIES);
  const { key, value, ttlMs, expiresAtMs } = /** @type {NewEntry & Partial<Entry>} */ (entry);
  if (expiresAtMs !== undefined && ttlMs === undefined) {
    throw new TypeError("an entry has expiresAtMs, which a put would drop: add ttlMs, or pass only { key, value } for a key that never expires");
  }
  const expiry = ttlMs === undefined ? {} : { ttlMs: `${Math.ceil(positive("ttlMs", ttlMs))}` };
  return { key: keyMessage(key), value: valueMessage(value), ...expiry };
}

/**
 * A condition of a transaction, from `absent`, `present`, `hasRevision` or `hasValue`.
 * @typedef {{ key: string, exists?: boolean, revision?: string, value?: string }} Condition
 */

/** The condition that a key does not exist. @param {Data} key @returns {Condition} */
function absent(key) {
  refuseMore("absent(key)", withoutIndex(arguments), 1);
  return { key: keyMessage(key), exists: false };
}

/** The condition that a key exists, with any value. @param {Data} key @returns {Condition} */
function present(key) {
  refuseMore("present(key)", withoutIndex(arguments), 1);
  return { key: keyMessage(key), exists: true };
}

/** The earlier name of `present`. @deprecated Use `present`. @param {Data} key @returns {Condition} */
function exists(key) {
  refuseMore("exists(key)", withoutIndex(arguments), 1);
  return present(key);
}

/**
 * The condition that a key was last set at this revision. With 0, the key must not exist.
 * @param {Data} key
 * @param {bigint | number} revision
 * @returns {Condition}
 */
function hasRevision(key, revision) {
  refuseMore("hasRevision(key, revision)", arguments, 2);
  requireInteger(revision, "a revision");
  return { key: keyMessage(key), revision: `${BigInt(revision)}` };
}

/** The condition that a key has this value. @param {Data} key @param {Data} value @returns {Condition} */
function hasValue(key, value) {
  refuseMore("hasValue(key, value)", arguments, 2);
  return { key: keyMessage(key), value: valueMessage(value) };
}

/**
 * An operation of a transaction, from `put`, `del`, `get`, `extend` or `add`.
 * @typedef {object} Operation
 * @property {ReturnType<typeof putMessage>} [put]
 * @property {string} [delete]
 * @property {string} [get]
 * @property {{ key: string, ttlMs: string }} [extend]
 * @property {{ key: string, amount: string }} [add]
 */

/**
 * The operation that sets a key. Without `ttlMs`, the key does not expire.
 * @param {Data} key
 * @param {Data} value
 * @param {{ ttlMs?: number }} [options]
 * @returns {Operation}
 */
function put(key, value, options = {}) {
  requireOptions("put(key, value, options)", arguments, 2, ["ttlMs"]);
  return { put: putMessage({ key, value, ...options }) };
}

/**
 * The operation that lets a key expire `ttlMs` from now. Without it, the key does not expire. Value and revision stay.
 * @param {Data} key
 * @param {{ ttlMs?: number }} [options]
 * @returns {Operation}
 */
function extend(key, options = {}) {
  requireOptions("extend(key, options)", withoutIndex(arguments), 1, ["ttlMs"]);
  const { ttlMs = 0 } = options;
  return { extend: { key: keyMessage(key), ttlMs: `${Math.ceil(ttlMs)}` } };
}

/**
 * The operation that adds to a whole number in decimal digits. A key that does not exist counts as 0. If the value is no number,
 * the transaction fails and changes nothing.
 * @param {Data} key
 * @param {bigint | number} amount
 * @returns {Operation}
 */
function add(key, amount) {
  refuseMore("add(key, amount)", arguments, 2);
  requireInteger(amount, "an amount");
  return { add: { key: keyMessage(key), amount: `${BigInt(amount)}` } };
}

/** The operation that deletes a key. @param {Data} key @returns {Operation} */
function del(key) {
  refuseMore("del(key)", withoutIndex(arguments), 1);
  return { delete: keyMessage(key) };
}

/** The operation that reads a key. @param {Data} key @returns {Operation} */
function get(key) {
  refuseMore("get(key)", withoutIndex(arguments), 1);
  return { get: keyMessage(key) };
}

/**
 * The keys that have the prefix and lie between the bounds. What is left out does not limit them.
 * @typedef {object} Range
 * @property {Data} [prefix] The keys that begin with this.
 * @property {Data} [start] The first key, inclusive.
 * @property {Data} [after] The keys after this one, to continue a scan. With `reverse`, pass the last key as `end` instead.
 * @property {Data} [end] The keys before this one.
 */

/** @param {Data | Range} range a prefix or a range */
function rangeMessage(range) {
  const bounded = typeof range === "string" || ArrayBuffer.isView(range) ? { prefix: range } : range;
  if (!isRange(bounded)) throw new TypeError(`a range must be a string, a Uint8Array or an object such as { start, end }, not ${kindOf(range)}`);
  refuseUnknown(bounded, "a range", BOUNDS);
  const { prefix = "", start = "", after, end = "" } = /** @type {Range} */ (bounded);
  const [first, last] = bounds(toBytes(prefix, "a prefix"));
  const starts = [first, toBytes(start, "a key")];
  if (after !== undefined) starts.push(Buffer.concat([toBytes(after, "a key"), Buffer.of(0)]));
  const ends = [last, toBytes(end, "a key")].filter((key) => key.length > 0);
  starts.sort(Buffer.compare);
  ends.sort(Buffer.compare);
  return { start: starts[starts.length - 1].toString("base64"), end: ends[0]?.toString("base64") ?? "" };
}

/** @param {unknown} range @param {boolean | undefined} reverse */
function refuseAfterInReverse(range, reverse) {
  if (!reverse || /** @type {Range | undefined} */ (range)?.after === undefined) return;
  throw new RangeError("after is ambiguous with reverse: pass the last key as end to continue, or start for a lower bound");
}

/** The first key with a prefix, and the first one after all of these. The latter is empty if there is none. @param {Buffer} prefix */
function bounds(prefix) {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  const end = Buffer.from(prefix.subarray(0, last + 1));
  if (last >= 0) end[last] += 1;
  return [prefix, end];
}

exports.CALL_OPTIONS = CALL_OPTIONS;
exports.READ_OPTIONS = READ_OPTIONS;
exports.absent = absent;
exports.add = add;
exports.del = del;
exports.Entry = Entry;
exports.entryIn = entryIn;
exports.exists = exists;
exports.extend = extend;
exports.freshness = freshness;
exports.get = get;
exports.hasRevision = hasRevision;
exports.hasValue = hasValue;
exports.keyMessage = keyMessage;
exports.present = present;
exports.put = put;
exports.putMessage = putMessage;
exports.rangeMessage = rangeMessage;
exports.refuseAfterInReverse = refuseAfterInReverse;
exports.toBytes = toBytes;
