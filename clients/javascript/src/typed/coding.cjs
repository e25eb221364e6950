// Converts the keys and values of one typed map to what is stored, and back. Its errors name the key.

"use strict";

const { isRecord, kindOf } = require("../arguments.cjs");
const { toBytes } = require("../data.cjs");
const { DecodeError } = require("../errors.cjs");
const { exactJson } = require("./exact-json.cjs");
const { KEY_TYPES } = require("./keys.cjs");

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** @typedef {import("../data.cjs").Entry} Entry */

/**
 * How values are stored, instead of JSON. Both functions throw for a value of another type.
 * @template V
 * @typedef {object} Codec
 * @property {(value: V) => string | Uint8Array} encode A string is stored as UTF-8.
 * @property {(stored: Bytes) => V} decode
 */

/**
 * @template V
 * @typedef {object} TypedOptions
 * @property {(value: unknown) => V} [parse] Checks each value that is read or written. It returns the value, or throws.
 * @property {Codec<V>} [codec] How values are stored: as JSON by default.
 */

/**
 * The keys between some bounds. What is left out does not limit them.
 * @template K
 * @typedef {object} KeyRange
 * @property {K} [start] The first key.
 * @property {K} [after] The keys after this one.
 * @property {K} [end] The keys before this one.
 * @property {K extends string ? string : never} [prefix] The keys that begin with this.
 */

/** @param {unknown} error */
const reasonOf = (error) => /** @type {Error | undefined} */ (error)?.message ?? `${error}`;

/**
 * Returns what a function of the user has returned, unless that is a promise.
 * @template T
 * @param {T} result
 * @param {string} name
 */
function synchronous(result, name) {
  if (typeof (/** @type {any} */ (result)?.then) !== "function") return result;
  // This error reports the mistake. An unhandled rejection would also end the process.
  if (typeof (/** @type {any} */ (result).catch) === "function") /** @type {any} */ (result).catch(() => {});
  throw new TypeError(`${name} must not be async or return a promise`);
}

/** @template K, V */
class Coding {
  #map;
  /** @type {import("./keys.cjs").KeyType<any>} */
  #keys;
  /** @type {Codec<V>} */
  #codec;
  #parse;

  /** @param {string} map @param {TypedOptions<V> & { keys?: keyof typeof KEY_TYPES }} options */
  constructor(map, { keys = "string", codec = exactJson, parse }) {
    if (!Object.hasOwn(KEY_TYPES, keys)) throw new TypeError(`the option keys must be "string", "number" or "bigint", not "${keys}"`);
    if (typeof codec.encode !== "function" || typeof codec.decode !== "function") throw new TypeError("a codec needs the functions encode and decode");
    this.#map = map;
    this.#keys = KEY_TYPES[keys];
    this.#codec = codec;
    this.#parse = parse;
  }

  /** Some keys and their map, for messages. @param {unknown[]} keys */
  describe(keys) {
    const names = keys.slice(0, 10).map((key) => (typeof key === "string" ? JSON.stringify(key) : `${key}`));
    const list = `${names.join(", ")}${keys.length > names.length ? ` and ${keys.length - names.length} more` : ""}`;
    return `${list} in ${this.#map ? `the map ${JSON.stringify(this.#map)}` : "the default map"}`;
  }

  /** @param {K} key */
  encodeKey(key) {
    return this.#keys.encode(key);
  }

  /** @param {{ key: Bytes }} entry @returns {K} */
  decodeKey({ key }) {
    try {
      return this.#keys.decode(key);
    } catch (cause) {
      throw new DecodeError(`cannot decode the key ${this.describe([key.toString()])}: ${reasonOf(cause)}`, { map: this.#map, storedKey: key, cause });
    }
  }

  /** @param {KeyRange<K>} range @returns {import("../data.cjs").Range} */
  encodeRange(range) {
    if (!isRecord(range)) throw new TypeError(`a range must be an object such as { start, end } or { prefix }, not ${kindOf(range)}`);
    const { start, after, end, prefix, ...others } = range;
    for (const name of Object.keys(others)) throw new TypeError(`a range has no ${name}, only start, after, end and prefix`);
    if (prefix !== undefined && this.#keys !== KEY_TYPES.string) throw new TypeError("integer keys have no prefix: use start and end");
    const bound = (/** @type {any} */ key) => (key === undefined ? undefined : this.encodeKey(key));
    // For the servers, an empty end is no limit. No key comes before this one either.
    return { start: bound(start), after: bound(after), end: end === "" ? "\0" : bound(end), prefix: bound(prefix) };
  }

  /** @param {K} key @param {V} value @returns {Bytes} */
  encodeValue(key, value) {
    try {
      if (value === undefined) throw new TypeError("undefined stands for a missing key: store null, or delete the key");
      this.#checked(value);
      return toBytes(synchronous(this.#codec.encode(value), "encode"), "the result of encode");
    } catch (cause) {
      throw new TypeError(`cannot store the value of ${this.describe([key])}: ${reasonOf(cause)}`, { cause });
    }
  }

  /** @param {K} key @param {{ value: Bytes }} entry @returns {V} */
  decodeValue(key, entry) {
    try {
      const value = synchronous(this.#codec.decode(entry.value), "decode");
      if (value === undefined) throw new TypeError("decode must return the value");
      return this.#checked(value);
    } catch (cause) {
      const facts = { map: this.#map, storedKey: toBytes(this.encodeKey(key), "a key"), storedValue: entry.value, cause };
      throw new DecodeError(`cannot decode the value of ${this.describe([key])}: ${reasonOf(cause)}`, facts);
    }
  }

  /** @param {Entry} entry @returns {[K, V]} */
  decodeEntry(entry) {
    const key = this.decodeKey(entry);
    return [key, this.decodeValue(key, entry)];
  }

  /** @param {V} value @returns {V} */
  #checked(value) {
    const parse = this.#parse;
    if (!parse) return value;
    const parsed = synchronous(parse(value), "parse");
    // An assertion or a predicate would replace every value with its own result.
    if (parsed === undefined || (typeof parsed === "boolean" && typeof value !== "boolean")) {
      throw new TypeError(`parse must return the value or throw, but it returned ${parsed}`);
    }
    return parsed;
  }
}

exports.Coding = Coding;
exports.synchronous = synchronous;
