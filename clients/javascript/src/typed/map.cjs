// The typed map: its calls, and what they take and return.

"use strict";

const { BOUNDS, kindOf, positive, refuseMore, requireArray, requireFunction, requireOptions } = require("../arguments.cjs");
const { CALL_OPTIONS, READ_OPTIONS, absent, extend, keyMessage, present, put, rangeMessage } = require("../data.cjs");
const { SEES_OWN_WRITES } = require("../network/home.cjs");
const { refuseInTransactions } = require("../outside.cjs");
const { Scan } = require("../scan.cjs");
const { Batch } = require("./batch.cjs");
const { placeOf, refuseNested, runFunction } = require("./draft.cjs");
const { TypedMirror } = require("./mirror.cjs");
const { transactNamed } = require("./named-keys.cjs");
const { TypedWatch } = require("./watch.cjs");

/** @typedef {import("../client.cjs").CallOptions} CallOptions */
/** @typedef {import("../client.cjs").PutOptions} PutOptions */
/** @typedef {import("../client.cjs").ReadOptions} ReadOptions */
/** @typedef {Omit<import("../client.cjs").ScanOptions, "keysOnly">} RangeOptions */
/** @template K @typedef {import("./coding.cjs").KeyRange<K>} KeyRange */
/** @template K @typedef {KeyRange<K> & RangeOptions} LoopOptions */
/** A result that is no promise. @template R @typedef {R extends PromiseLike<unknown> ? never : R} Synchronous */
/**
 * The map behind a typed map.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {import("./store.cjs").Requests} calls Those of the client.
 * @property {string} name
 * @property {(change: (tx: import("./tx.cjs").Transaction) => unknown, options?: CallOptions) => Promise<any>} transact
 */

const SET_OPTIONS = ["ttlMs", ...CALL_OPTIONS];
const RANGE_OPTIONS = ["limit", "reverse", "resume", ...READ_OPTIONS];

/**
 * Checks the options of a loop, and separates its range from the rest.
 * @template K
 * @param {string} call
 * @param {ArrayLike<unknown>} given the arguments of that call
 * @param {number} at the position of the options
 * @param {LoopOptions<K> | undefined} options
 */
function splitBounds(call, given, at, options) {
  requireOptions(call, given, at, RANGE_OPTIONS, BOUNDS);
  const { prefix, start, after, end, ...others } = options ?? {};
  return { range: { prefix, start, after, end }, others };
}

/** @param {unknown} key */
const isEmpty = (key) => key === "" || (ArrayBuffer.isView(key) && key.byteLength === 0);

/** @param {number | undefined} ttlMs */
const expiry = (ttlMs) => (ttlMs === Infinity ? undefined : ttlMs);

/**
 * A map of the cluster with keys of the type `K` and values of the type `V`. It has the methods of `Map` as async calls, and keeps its keys
 * in order. A stored key or value of another type causes a `DecodeError`.
 *
 * An argument in the wrong place or of the wrong type causes a `TypeError`. The empty key cannot be set, and reads as absent.
 * @template K, V
 */
class TypedMap {
  #source;
  #client;
  #coding;
  #isStale = false;

  static {
    const update = "tx.get and tx.set";
    refuseInTransactions(TypedMap.prototype, "map", (map) => map.#source.calls.keyQueues, {
      get: "tx.get", getMany: "tx.getMany", has: "tx.has", ttlMs: "tx.has", size: "tx.size",
      keys: "tx.keys", values: "tx.values", entries: "tx.entries", range: "tx.range", forEach: "tx.forEach", [Symbol.asyncIterator]: "tx.entries",
      set: "tx.set", setMany: "tx.set", setIfAbsent: "tx.has and tx.set", update, transact: update, expire: "tx.expire",
      delete: "tx.delete", deleteRange: "tx.deleteRange", clear: "tx.deleteRange",
    });
  }

  /** @param {Source} source @param {import("./coding.cjs").Coding<K, V>} coding */
  constructor(source, coding) {
    this.#source = source;
    this.#client = source.client;
    this.#coding = coding;
  }

  /** For transactions. @internal @template K, V @param {TypedMap<K, V>} map */
  static partsOf(map) {
    return { source: map.#source, coding: map.#coding };
  }

  /**
   * Returns the same map, but its gets, loops and counts read the copy of one server, without asking the leader. They can miss recent writes
   * of other clients, but none that was acknowledged to this one. Updates and transactions stay linearizable.
   * @returns {TypedMap<K, V>}
   */
  stale() {
    refuseMore("stale()", arguments, 0);
    const map = new TypedMap(this.#source, this.#coding);
    map.#isStale = true;
    return map;
  }

  /** The options of a get, a loop or a count. @template {ReadOptions} O @param {O} options @returns {O} */
  #reading(options) {
    return this.#isStale ? { ...options, stale: options.stale ?? true, [SEES_OWN_WRITES]: true } : options;
  }

  /**
   * Returns the value of a key, or `undefined` if the key does not exist.
   * @param {K} key
   * @param {ReadOptions} [options]
   * @returns {Promise<V | undefined>}
   */
  async get(key, options = {}) {
    requireOptions("get(key, options)", arguments, 1, READ_OPTIONS);
    if (isEmpty(key)) return await this.#absent(key, undefined);
    // The most frequent call skips the client, which would check the options again and decode the whole entry.
    const { entry } = (await this.#source.calls.get(keyMessage(this.#coding.encodeKey(key)), this.#reading(options))).results[0];
    return entry ? this.#coding.decodeValue(key, { value: Buffer.from(entry.value ?? "", "base64") }) : undefined;
  }

  /**
   * Returns the values of several keys, all at one revision: for each key its value, or `undefined` if the key does not exist.
   * @param {readonly K[]} keys
   * @param {ReadOptions} [options]
   * @returns {Promise<(V | undefined)[]>}
   */
  async getMany(keys, options = {}) {
    requireOptions("getMany(keys, options)", arguments, 1, READ_OPTIONS);
    requireArray(keys, "getMany(keys, options)", "keys");
    const named = Array.from(keys);
    const entries = await this.#client.getMany(named.map((key) => this.#coding.encodeKey(key)).filter(Boolean), this.#reading(options));
    let at = 0;
    return named.map((key) => {
      const entry = isEmpty(key) ? undefined : entries[at++];
      return entry && this.#coding.decodeValue(key, entry);
    });
  }

  /** The servers store no empty key, and refuse to look for one. @template T @param {K} key @param {T} answer */
  #absent(key, answer) {
    this.#coding.encodeKey(key);
    return this.#source.calls.answer(answer);
  }

  /** Returns whether a key exists, with any value. @param {K} key @param {ReadOptions} [options] */
  async has(key, options = {}) {
    requireOptions("has(key, options)", arguments, 1, READ_OPTIONS);
    if (isEmpty(key)) return await this.#absent(key, false);
    return (await this.#client.get(this.#coding.encodeKey(key), this.#reading(options))) !== undefined;
  }

  /**
   * Sets a key. Without `ttlMs`, it does not expire, even if it did before.
   * @param {K} key
   * @param {V} value
   * @param {PutOptions} [options]
   */
  async set(key, value, options) {
    requireOptions("set(key, value, options)", arguments, 2, SET_OPTIONS);
    await this.#client.put(this.#coding.encodeKey(key), this.#coding.encodeValue(key, value), options && { ...options, ttlMs: expiry(options.ttlMs) });
  }

  /**
   * Sets several keys in one atomic step, like `set`.
   * @param {Iterable<readonly [K, V]>} entries A `Map` or other pairs, such as the result of `Object.entries`.
   * @param {PutOptions} [options]
   */
  async setMany(entries, options) {
    const call = "setMany(entries, options)";
    requireOptions(call, arguments, 1, SET_OPTIONS);
    if (typeof entries?.[Symbol.iterator] !== "function") throw new TypeError(`${call} needs a Map or [key, value] pairs, not ${kindOf(entries)}`);
    const { ttlMs, ...others } = options ?? {};
    const encoded = Array.from(entries, (pair) => {
      if (!Array.isArray(pair) || pair.length !== 2) throw new TypeError(`each entry of ${call} must be a [key, value] pair`);
      return { key: this.#coding.encodeKey(pair[0]), value: this.#coding.encodeValue(pair[0], pair[1]), ttlMs: expiry(ttlMs) };
    });
    // The servers refuse a key that appears twice. As in a `Map`, the last value counts.
    await this.#client.putMany([...new Map(encoded.map((entry) => [keyMessage(entry.key), entry])).values()], others);
  }

  /**
   * Sets a key unless it exists, and returns whether it did. An existing key keeps its value and its expiry.
   * @param {K} key
   * @param {V} value
   * @param {PutOptions} [options]
   */
  async setIfAbsent(key, value, options) {
    requireOptions("setIfAbsent(key, value, options)", arguments, 2, SET_OPTIONS);
    const { ttlMs, ...others } = options ?? {};
    const stored = this.#coding.encodeKey(key);
    const operation = put(stored, this.#coding.encodeValue(key, value), { ttlMs: expiry(ttlMs) });
    return (await this.#client.transact([absent(stored)], [operation], [], others)).succeeded;
  }

  /** Deletes a key and returns whether it existed. @param {K} key @param {CallOptions} [options] */
  async delete(key, options) {
    requireOptions("delete(key, options)", arguments, 1, CALL_OPTIONS);
    if (isEmpty(key)) return await this.#absent(key, false);
    return await this.#client.delete(this.#coding.encodeKey(key), options);
  }

  /**
   * Deletes the keys of a range in one atomic step, and returns their number. A range that does not fit into one request, by default 10,000
   * keys, fails with the code `TOO_LARGE`, and nothing is deleted: pass a `limit`, and repeat the call until it returns 0. For all keys, use
   * `clear`.
   * @param {KeyRange<K>} range
   * @param {CallOptions & { limit?: number, reverse?: boolean }} [options]
   * @returns {Promise<number>}
   */
  async deleteRange(range, options) {
    requireOptions("deleteRange(range, options)", arguments, 1, ["limit", "reverse", ...CALL_OPTIONS]);
    const { limit, reverse, ...others } = options ?? {};
    const { start, end } = rangeMessage(this.#coding.encodeRange(range));
    if (!start && !end && limit === undefined) throw new RangeError("this range has all keys: to delete them, use clear()");
    // The function runs later, and the caller may change its object meanwhile.
    const bounds = Object.fromEntries(BOUNDS.filter((name) => name in range).map((name) => [name, Reflect.get(range, name)]));
    return await this.#source.transact((tx) => tx.deleteRange(/** @type {TypedMap<any, any>} */ (this), bounds, { limit, reverse }), others);
  }

  /** Deletes all keys at once. @param {CallOptions} [options] */
  async clear(options) {
    requireOptions("clear(options)", arguments, 0, CALL_OPTIONS);
    await this.#client.clear(options);
  }

  /**
   * Returns the number of keys in the map or in a range, but at most `limit`.
   * @param {KeyRange<K> & ReadOptions & { limit?: number }} [options]
   */
  async size(options = {}) {
    requireOptions("size(options)", arguments, 0, ["limit", ...READ_OPTIONS], BOUNDS);
    const { prefix, start, after, end, limit, ...others } = options;
    const range = { prefix, start, after, end };
    if (limit !== undefined) return (await this.#scan(range, { ...others, limit, keysOnly: true }, () => {})).length;
    return await this.#source.calls.count(this.#reading(others), this.#coding.encodeRange(range));
  }

  /** Returns the keys, like `entries`. @param {LoopOptions<K>} [options] @returns {Scan<K>} */
  keys(options) {
    const { range, others } = splitBounds("keys(options)", arguments, 0, options);
    return this.#scan(range, { ...others, keysOnly: true }, (entry) => this.#coding.decodeKey(entry));
  }

  /** Returns the values, like `entries`. @param {LoopOptions<K>} [options] @returns {Scan<V>} */
  values(options) {
    const { range, others } = splitBounds("values(options)", arguments, 0, options);
    return this.#scan(range, others, (entry) => this.#coding.decodeEntry(entry)[1]);
  }

  /**
   * Returns the keys with their values, in key order and all at one revision. `for await` loads a page at a time; `await` returns an array.
   * @param {LoopOptions<K>} [options]
   * @returns {Scan<[K, V]>}
   */
  entries(options) {
    const { range, others } = splitBounds("entries(options)", arguments, 0, options);
    return this.range(range, others);
  }

  /** Returns some keys with their values, like `entries`. @param {KeyRange<K>} range @param {RangeOptions} [options] @returns {Scan<[K, V]>} */
  range(range, options) {
    requireOptions("range({ start, end }, options)", arguments, 1, RANGE_OPTIONS);
    return this.#scan(range, options, (entry) => this.#coding.decodeEntry(entry));
  }

  /**
   * @template Item
   * @param {KeyRange<K>} range
   * @param {import("../client.cjs").ScanOptions | undefined} options
   * @param {(entry: import("../data.cjs").Entry) => Item} decode
   * @returns {Scan<Item>}
   */
  #scan(range, options, decode) {
    const bounds = this.#coding.encodeRange(range);
    return options?.limit === 0 ? Scan.empty() : Scan.decoded(this.#client.scan(bounds, this.#reading(options ?? {})), decode);
  }

  /** Iterates over the keys with their values, like `entries`. @returns {AsyncGenerator<[K, V], void, undefined>} */
  [Symbol.asyncIterator]() {
    return this.entries()[Symbol.asyncIterator]();
  }

  /**
   * Calls a function for each entry, in key order. If it returns a promise, the next entry waits for that.
   * @param {(value: V, key: K, map: TypedMap<K, V>) => unknown} visit
   * @param {LoopOptions<K>} [options]
   */
  async forEach(visit, options) {
    const { range, others } = splitBounds("forEach(function, options)", arguments, 1, options);
    requireFunction(visit, "forEach");
    for await (const [key, value] of this.range(range, others)) await visit(value, key, this);
  }

  /**
   * Replaces the value of a key with what a function makes of it, and returns the new value. This is atomic, and applied once. The key keeps
   * the fields that the map's type does not know, and its expiry unless `ttlMs` is given; `Infinity` removes it. If the client cannot keep such
   * a field, the call fails with a `TypeError`.
   *
   * Concurrent updates of one key share a commit if they use the same client, and the timeout includes the wait for the others. Each function
   * still runs with its caller's `AsyncLocalStorage`. If it throws, nothing is written, and the call rejects with that error.
   * @param {K} key
   * @param {(value: V | undefined) => V} change It runs again after a conflict. It must not be async, or call `update` or `transact`.
   * @param {PutOptions} [options]
   * @returns {Promise<V>}
   */
  update(key, change, options) {
    refuseNested("update");
    return this.#update(arguments, key, change, options);
  }

  /** @param {ArrayLike<unknown>} given @param {K} key @param {(value: V | undefined) => V} change @param {PutOptions | undefined} options */
  async #update(given, key, change, options) {
    requireOptions("update(key, function, options)", given, 2, SET_OPTIONS);
    requireFunction(change, "update(key, function, options)");
    const { calls, name } = this.#source;
    const coding = this.#coding;
    return await Batch.update(placeOf(name, coding.encodeKey(key)), {
      calls,
      options: { ...options, timeoutMs: options?.timeoutMs ?? calls.timeoutMs },
      describe: () => coding.describe([key]),
      apply(stored) {
        const opened = stored && coding.open(key, stored);
        const value = runFunction(calls, change, opened?.value);
        if (value === undefined) throw new TypeError("the function of update must return the new value; to delete a key, use transact");
        return coding.rewrite(key, value, opened);
      },
    });
  }

  /**
   * Passes a `Map` with those of the keys that exist to a function, writes what the function has changed in it, and returns its result. This
   * is atomic, and applied once. If the function throws, nothing is written.
   *
   * Calls of one client queue for each key. This call counts as writing all its keys, so use `client.transact` if many calls only read a key.
   * @template R
   * @param {readonly K[]} keys
   * @param {(values: Map<K, V>) => Synchronous<R>} change It runs again after a conflict. It must not be async, call `update` or `transact`, or
   *   set a key that is not in `keys`.
   * @param {PutOptions} [options] `ttlMs` is for each key that the function sets or changes. Without it, the keys keep their expiry.
   * @returns {Promise<R>}
   */
  transact(keys, change, options) {
    refuseNested("transact");
    return this.#transact(arguments, keys, change, options);
  }

  /** @template R @param {ArrayLike<unknown>} given @param {readonly K[]} keys @param {(values: Map<K, V>) => R} change @param {PutOptions | undefined} options */
  async #transact(given, keys, change, options) {
    const call = "transact(keys, function, options)";
    requireOptions(call, given, 2, SET_OPTIONS);
    requireFunction(change, call);
    requireArray(keys, call, "keys");
    return await transactNamed(this.#source, this.#coding, keys, change, options ?? {});
  }

  /**
   * Returns in how many milliseconds a key expires, by the cluster's clock: `Infinity` if never, and `undefined` if the key does not exist.
   * @param {K} key
   * @param {CallOptions} [options]
   * @returns {Promise<number | undefined>}
   */
  async ttlMs(key, options = {}) {
    requireOptions("ttlMs(key, options)", arguments, 1, CALL_OPTIONS);
    if (isEmpty(key)) return await this.#absent(key, undefined);
    const { calls, name } = this.#source;
    const maps = [{ map: name, keys: [keyMessage(this.#coding.encodeKey(key))] }];
    const { results: [{ entry }], clusterTimeMs = 0 } = await calls.inMap("").read("Transactions/Get", { maps }, options);
    return entry && (entry.expiresAtMs ? Math.max(0, entry.expiresAtMs - clusterTimeMs) : Infinity);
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
    if (isEmpty(key)) return await this.#absent(key, false);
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
