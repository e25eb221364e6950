// Converts the keys and values of one typed map to what is stored, and back. Its errors name the key.

"use strict";

const { isRange, kindOf } = require("../arguments.cjs");
const { toBytes } = require("../data.cjs");
const { DecodeError, unlessFailing } = require("../errors.cjs");
const { exactJson, exactText, looseText } = require("./exact-json.cjs");
const { isSameJson } = require("./json-tree.cjs");
const { keepFields, unknownField } = require("./kept-fields.cjs");
const { encodeRange, keyTypeOf, showKey } = require("./keys.cjs");

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** @typedef {import("../data.cjs").Entry} Entry */
/** @template K @typedef {import("./keys.cjs").FirstParts<K>} FirstParts */

/**
 * How values are stored, instead of JSON. Both functions throw for a value of another type.
 * @template V
 * @typedef {object} Codec
 * @property {(value: V) => string | Uint8Array} encode Returns what to store. A string is stored as UTF-8. It throws for a value of another type.
 * @property {(stored: Bytes) => V} decode Returns the value of stored bytes. It throws for a value of another type.
 */

/**
 * @template V
 * @typedef {object} TypedOptions
 * @property {(value: unknown) => V} [parse] Checks each value that is read or written. It returns the value, or throws. A write stores its result,
 *   so a field that it strips is not stored, and a default is. If that result cannot be stored, or would be read back as another value, the
 *   write stores the value as you gave it. So convert values other than those of `Date` and `Temporal` in a `codec`.
 * @property {Codec<V>} [codec] How values are stored: as JSON by default.
 */

/**
 * The keys between some bounds. What is left out does not limit them.
 * @template K
 * @typedef {object} KeyRange
 * @property {K | FirstParts<K>} [start] The first key, inclusive.
 * @property {K | FirstParts<K>} [after] The keys after this one. With `reverse`, pass the last key as `end` instead.
 * @property {K | FirstParts<K>} [end] The keys before this one.
 * @property {K extends string ? string : K extends Uint8Array ? Uint8Array : FirstParts<K>} [prefix] The keys that begin with this.
 */

/**
 * A value that was read for a change. `before` is that value as this client writes it, if it can.
 * @template V
 * @typedef {{ value: V, stored: Bytes, before: Bytes | undefined }} Opened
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

  /** @param {string} map @param {TypedOptions<V> & { keys?: Parameters<typeof keyTypeOf>[0] }} options */
  constructor(map, { keys = "string", codec = exactJson, parse }) {
    this.#keys = keyTypeOf(keys);
    /** Whether `===` tells if two keys are the same. */
    this.hasPlainKeys = keys === "string" || keys === "number" || keys === "bigint";
    if (typeof codec.encode !== "function" || typeof codec.decode !== "function") throw new TypeError("a codec needs the functions encode and decode");
    this.#map = map;
    this.#codec = codec;
    this.#parse = parse;
  }

  /** Whether both make the same of a stored value. @param {Coding<any, any>} other */
  isLike(other) {
    return this.#codec === other.#codec && this.#parse === other.#parse;
  }

  /** Whether the values can be whole numbers in JSON. `parse` need not accept each one. @param {number} amount */
  holdsIntegers(amount) {
    const isKept = (/** @type {number} */ number) => unlessFailing(() => this.#decode(Buffer.from(`${number}`))) === number;
    return this.#codec === exactJson && [0, 1, amount, -amount].some(isKept);
  }

  /** Some keys and their map, for messages. @param {unknown[]} keys */
  describe(keys) {
    const names = keys.slice(0, 10).map(showKey);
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
    if (!isRange(range)) throw new TypeError(`a range must be an object such as { start, end } or { prefix }, not ${kindOf(range)}`);
    const { start, after, end, prefix, ...others } = range;
    for (const name of Object.keys(others)) throw new TypeError(`a range has no ${name}, only start, after, end and prefix`);
    return encodeRange(this.#keys, { start, after, end, prefix });
  }

  /** @param {K} key @param {V} value @returns {Bytes} */
  encodeValue(key, value) {
    return this.rewrite(key, value, undefined).bytes;
  }

  /** @param {K} key @param {{ value: Bytes }} entry @returns {V} */
  decodeValue(key, entry) {
    try {
      return this.#decode(entry.value);
    } catch (cause) {
      const facts = { map: this.#map, storedKey: toBytes(this.encodeKey(key), "a key"), storedValue: entry.value, cause };
      throw new DecodeError(`cannot decode the value of ${this.describe([key])}: ${reasonOf(cause)}`, facts);
    }
  }

  /** Decodes a value that may be changed and written back. @param {K} key @param {Bytes} stored @returns {Opened<V>} */
  open(key, stored) {
    // A codec may return these bytes as the value, which the function can change.
    const value = this.decodeValue(key, { value: this.#codec === exactJson ? stored : Buffer.from(stored) });
    return { value, stored, before: this.#formOf(value) };
  }

  /** Whether a value was changed in place. @param {Opened<V>} opened */
  hasChanged({ value, before }) {
    const now = this.#formOf(value);
    return now && before ? !now.equals(before) : now !== before;
  }

  /** Text that differs after a change in place. It does not depend on `parse`, which may generate a default. @param {V} value */
  fingerprint(value) {
    if (typeof value !== "object") return undefined;
    return unlessFailing(() => (this.#codec === exactJson ? looseText(value) : this.#bytesOf(value).toString("latin1")));
  }

  /** The path of a stored field that the type does not know. @param {Opened<V>} opened */
  unknownField({ stored, before }) {
    return before && unknownField(stored, before, (bytes) => this.#recode(bytes));
  }

  /**
   * Encodes a value that replaces another, and keeps what the type does not know of that one. Also returns the value as `parse` made it.
   * @param {K} key
   * @param {V} value
   * @param {Opened<V> | undefined} opened
   * @returns {{ value: V, bytes: Bytes }}
   */
  rewrite(key, value, opened) {
    let encoded;
    try {
      encoded = this.#encode(value);
    } catch (cause) {
      throw this.#cannotStore(key, cause);
    }
    return opened ? { value: encoded.value, bytes: this.merge(key, opened, encoded.bytes) } : encoded;
  }

  /**
   * @param {K} key
   * @param {Opened<V>} opened
   * @param {Bytes} after the new value, encoded
   * @param {Coding<any, any>} reader the type that has opened the value
   * @returns {Bytes}
   */
  merge(key, { stored, before }, after, reader = this) {
    try {
      const bytes = before ? keepFields({ stored, before, after }, (merged) => reader.#recode(merged)) : after;
      // A strict schema refuses the fields that another type has brought along.
      if (bytes !== after && !reader.isLike(this)) this.#decode(bytes);
      return bytes;
    } catch (cause) {
      throw this.#cannotStore(key, cause);
    }
  }

  /** @param {Entry} entry @returns {[K, V]} */
  decodeEntry(entry) {
    const key = this.decodeKey(entry);
    return [key, this.decodeValue(key, entry)];
  }

  /** @param {K} key @param {unknown} cause */
  #cannotStore(key, cause) {
    return new TypeError(`cannot store the value of ${this.describe([key])}: ${reasonOf(cause)}`, { cause });
  }

  /** @param {Bytes} bytes */
  #recode(bytes) {
    return unlessFailing(() => this.#encode(this.#decode(bytes)).bytes);
  }

  /** @param {Bytes} stored */
  #decode(stored) {
    const value = synchronous(this.#codec.decode(stored), "decode");
    if (value === undefined) throw new TypeError("decode must return the value");
    return this.#checked(value);
  }

  /** @param {V} value @returns {{ value: V, bytes: Bytes }} */
  #encode(value) {
    if (value === undefined) throw new TypeError("undefined stands for a missing key: store null, or delete the key");
    if (!this.#parse) return { value, bytes: this.#bytesOf(value) };
    const parsed = this.#checkedForWrite(value);
    // What `parse` converts in another way, as into an instance of a class, is stored as it was given.
    const bytes = unlessFailing(() => this.#bytesIfStable(parsed, parsed === value));
    return bytes ? { value: parsed, bytes } : { value, bytes: this.#bytesOf(value) };
  }

  /** A `parse` that makes dates of text may not accept dates. @param {V} value */
  #checkedForWrite(value) {
    try {
      return this.#checked(value);
    } catch (error) {
      const [given, read] = [/** @type {string[]} */ ([]), /** @type {string[]} */ ([])];
      const text = this.#codec === exactJson && unlessFailing(() => exactText(value, given));
      if (!text || given.length === 0) throw error;
      const parsed = this.#decode(Buffer.from(text));
      // A field that must be text does not take a date.
      if (!unlessFailing(() => exactText(parsed, read)) || !given.every((path) => read.includes(path))) throw error;
      return parsed;
    }
  }

  /** The bytes of a result of `parse`, if a read would return the same value. @param {V} parsed @param {boolean} isAsGiven */
  #bytesIfStable(parsed, isAsGiven) {
    const [dates, datesAgain] = [/** @type {string[]} */ ([]), /** @type {string[]} */ ([])];
    const bytes = this.#bytesOf(parsed, dates);
    if (isAsGiven && dates.length === 0) return bytes;
    const again = this.#bytesOf(this.#decode(bytes), datesAgain);
    return isSameJson(bytes, again) && `${dates.sort()}` === `${datesAgain.sort()}` ? bytes : undefined;
  }

  /** @param {V} value @param {string[]} [dates] see `exactText` */
  #bytesOf(value, dates) {
    if (this.#codec === exactJson) return Buffer.from(exactText(value, dates));
    // A copy, since these bytes may be the value itself, which its owner can change.
    return Buffer.from(toBytes(synchronous(this.#codec.encode(value), "encode"), "the result of encode"));
  }

  /** A value as this client writes it. Of one that it cannot write, at least the fields. @param {V} value */
  #formOf(value) {
    const loose = () => (this.#codec === exactJson ? Buffer.from(looseText(value)) : undefined);
    return unlessFailing(() => this.#encode(value).bytes) ?? unlessFailing(loose);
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
