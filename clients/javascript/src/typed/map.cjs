// The typed map: its calls, and what they take and return.

"use strict";

const { kindOf, requireOptions } = require("../arguments.cjs");
const { CALL_OPTIONS, READ_OPTIONS, extend, keyMessage, positive, present } = require("../data.cjs");
const { Scan } = require("../scan.cjs");
const { refuseNested } = require("./draft.cjs");
const { TypedMirror } = require("./mirror.cjs");
const { transact } = require("./updates.cjs");
const { TypedWatch } = require("./watch.cjs");

/** @typedef {import("../client.cjs").CallOptions} CallOptions */
/** @typedef {import("../client.cjs").ReadOptions} ReadOptions */
/** @typedef {Omit<import("../client.cjs").ScanOptions, "keysOnly">} RangeOptions */
/** @template K @typedef {import("./coding.cjs").KeyRange<K>} KeyRange */
/** A result that is no promise. @template R @typedef {R extends PromiseLike<unknown> ? never : R} Synchronous */

const SET_OPTIONS = ["ttlMs", ...CALL_OPTIONS];
const RANGE_OPTIONS = ["limit", "reverse", ...READ_OPTIONS];

/** @param {unknown} given @param {string} call */
function requireFunction(given, call) {
  if (typeof given !== "function") throw new TypeError(`${call} needs a function, not ${kindOf(given)}`);
}

/** @param {number | undefined} ttlMs */
const expiry = (ttlMs) => (ttlMs === Infinity ? undefined : ttlMs);

/**
 * A map of the cluster with keys of the type `K` and values of the type `V`. It has the methods of `Map` as async calls, and keeps its keys
 * in order. A stored key or value of another type causes a `DecodeError`.
 * @template K, V
 */
class TypedMap {
  #source;
  #client;
  #coding;

  /** @param {import("./updates.cjs").Source} source @param {import("./coding.cjs").Coding<K, V>} coding */
  constructor(source, coding) {
    this.#source = source;
    this.#client = source.client;
    this.#coding = coding;
  }

  /**
   * Returns the value of a key, or `undefined` if the key does not exist.
   * @param {K} key
   * @param {ReadOptions} [options]
   * @returns {Promise<V | undefined>}
   */
  async get(key, options = {}) {
    requireOptions("get(key, options)", arguments, 1, READ_OPTIONS);
    // The most frequent call skips the client, which would check the options again and decode the whole entry.
    const { entry } = (await this.#source.calls.get(keyMessage(this.#coding.encodeKey(key)), options)).results[0];
    return entry ? this.#coding.decodeValue(key, { value: Buffer.from(entry.value ?? "", "base64") }) : undefined;
  }

  /** Returns whether a key exists, with any value. @param {K} key @param {ReadOptions} [options] */
  async has(key, options) {
    requireOptions("has(key, options)", arguments, 1, READ_OPTIONS);
    return (await this.#client.get(this.#coding.encodeKey(key), options)) !== undefined;
  }

  /**
   * Sets a key. Without `ttlMs`, it does not expire, even if it did before.
   * @param {K} key
   * @param {V} value
   * @param {import("../client.cjs").PutOptions} [options]
   */
  async set(key, value, options) {
    requireOptions("set(key, value, options)", arguments, 2, SET_OPTIONS);
    await this.#client.put(this.#coding.encodeKey(key), this.#coding.encodeValue(key, value), options && { ...options, ttlMs: expiry(options.ttlMs) });
  }

  /** Deletes a key and returns whether it existed. @param {K} key @param {CallOptions} [options] */
  async delete(key, options) {
    requireOptions("delete(key, options)", arguments, 1, CALL_OPTIONS);
    return await this.#client.delete(this.#coding.encodeKey(key), options);
  }

  /** Deletes all keys at once. @param {CallOptions} [options] */
  async clear(options) {
    requireOptions("clear(options)", arguments, 0, CALL_OPTIONS);
    await this.#client.clear(options);
  }

  /** Counts the keys, which reads all of them. @param {ReadOptions} [options] */
  async size(options) {
    requireOptions("size(options)", arguments, 0, READ_OPTIONS);
    const keys = this.#client.scan("", { ...options, keysOnly: true })[Symbol.asyncIterator]();
    let count = 0;
    while (!(await keys.next()).done) count += 1;
    return count;
  }

  /** Returns the keys, like `entries`. @param {RangeOptions} [options] @returns {Scan<K>} */
  keys(options) {
    requireOptions("keys(options)", arguments, 0, RANGE_OPTIONS);
    return Scan.decoded(this.#client.scan("", { ...options, keysOnly: true }), (entry) => this.#coding.decodeKey(entry));
  }

  /** Returns the values, like `entries`. @param {RangeOptions} [options] @returns {Scan<V>} */
  values(options) {
    requireOptions("values(options)", arguments, 0, RANGE_OPTIONS);
    return Scan.decoded(this.#client.scan("", options), (entry) => this.#coding.decodeEntry(entry)[1]);
  }

  /**
   * Returns the keys with their values, in key order and all at one revision. `for await` loads a page at a time; `await` returns an array.
   * @param {RangeOptions} [options]
   * @returns {Scan<[K, V]>}
   */
  entries(options) {
    requireOptions("entries(options)", arguments, 0, RANGE_OPTIONS);
    return this.range({}, options);
  }

  /** Returns some keys with their values, like `entries`. @param {KeyRange<K>} range @param {RangeOptions} [options] @returns {Scan<[K, V]>} */
  range(range, options) {
    requireOptions("range({ start, end }, options)", arguments, 1, RANGE_OPTIONS);
    return Scan.decoded(this.#client.scan(this.#coding.encodeRange(range), options), (entry) => this.#coding.decodeEntry(entry));
  }

  /** @returns {AsyncGenerator<[K, V], void, undefined>} */
  [Symbol.asyncIterator]() {
    return this.entries()[Symbol.asyncIterator]();
  }

  /**
   * Calls a function for each entry, in key order. If it returns a promise, the next entry waits for that.
   * @param {(value: V, key: K, map: TypedMap<K, V>) => unknown} visit
   * @param {RangeOptions} [options]
   */
  async forEach(visit, options) {
    requireOptions("forEach(function, options)", arguments, 1, RANGE_OPTIONS);
    requireFunction(visit, "forEach");
    for await (const [key, value] of this.entries(options)) await visit(value, key, this);
  }

  /**
   * Replaces the value of a key with what a function makes of it, and returns the new value. This is atomic, and applied once. The key keeps
   * its expiry.
   * @param {K} key
   * @param {(value: V | undefined) => V} change It runs again after a conflict, and must not be async.
   * @param {CallOptions} [options]
   * @returns {Promise<V>}
   */
  update(key, change, options) {
    refuseNested("update");
    return this.#transact("update(key, function, options)", arguments, [key], options, (values) => {
      const value = change(values.get(key));
      if (value === undefined) throw new TypeError("the function of update must return the new value; to delete a key, use transact");
      values.set(key, value);
      return value;
    });
  }

  /**
   * Passes a `Map` with those of the keys that exist to a function, writes what the function has changed in it, and returns its result. This
   * is atomic, and applied once. The keys keep their expiry. If the function throws, nothing is written.
   * @template R
   * @param {readonly K[]} keys
   * @param {(values: Map<K, V>) => Synchronous<R>} change It runs again after a conflict, and must not be async.
   * @param {CallOptions} [options]
   * @returns {Promise<R>}
   */
  transact(keys, change, options) {
    refuseNested("transact");
    return this.#transact("transact(keys, function, options)", arguments, keys, options, change);
  }

  /**
   * @template R
   * @param {string} call
   * @param {ArrayLike<any>} given the arguments of that call
   * @param {readonly K[]} keys
   * @param {CallOptions | undefined} options
   * @param {(values: Map<K, V>) => R} change
   */
  async #transact(call, given, keys, options, change) {
    requireOptions(call, given, 2, CALL_OPTIONS);
    requireFunction(given[1], call);
    if (!Array.isArray(keys)) throw new TypeError(`${call} needs an array of keys, not ${kindOf(keys)}`);
    return await transact(this.#source, this.#coding, Array.from(keys), change, options ?? {});
  }

  /**
   * Lets a key expire `ttlMs` milliseconds from now, or never with `Infinity`. Returns whether the key exists.
   * @param {K} key
   * @param {number} ttlMs
   * @param {CallOptions} [options]
   */
  async expire(key, ttlMs, options) {
    requireOptions("expire(key, ttlMs, options)", arguments, 2, CALL_OPTIONS);
    const stored = this.#coding.encodeKey(key);
    const operation = extend(stored, { ttlMs: expiry(positive("ttlMs", ttlMs)) });
    return (await this.#client.transact([present(stored)], [operation], [], options)).succeeded;
  }

  /**
   * Returns the entries, then every change to them: `for await (const { changes } of map.watch())`.
   * @param {KeyRange<K>} [range] All keys by default.
   * @param {Omit<import("../client.cjs").WatchOptions, "keysOnly">} [options]
   * @returns {TypedWatch<K, V>}
   */
  watch(range = {}, options) {
    requireOptions("watch(range, options)", arguments, 1, ["after", "timeoutMs", "signal"]);
    return new TypedWatch(this.#client.watch(this.#coding.encodeRange(range), options), this.#coding);
  }

  /**
   * Keeps a copy of the entries in memory. Returns once it is complete.
   * @param {KeyRange<K>} [range] All keys by default.
   * @param {{ timeoutMs?: number }} [options]
   * @returns {Promise<TypedMirror<K, V>>}
   */
  async mirror(range = {}, options) {
    requireOptions("mirror(range, options)", arguments, 1, ["timeoutMs"]);
    return new TypedMirror(await this.#client.mirror(this.#coding.encodeRange(range), options), this.#coding);
  }
}

exports.TypedMap = TypedMap;
