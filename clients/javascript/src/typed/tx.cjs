// `client.transact` and `lock.transact` with a function, and the `tx` that this function gets.

"use strict";

const { BOUNDS, kindOf, positive, refuseMore, requireArray, requireFunction, requireOptions } = require("../arguments.cjs");
const { CALL_OPTIONS, rangeMessage, refuseAfterInReverse } = require("../data.cjs");
const { Scan } = require("../scan.cjs");
const { placeOf } = require("./draft.cjs");
const { keyFrom } = require("./listing.cjs");
const { TypedMap } = require("./map.cjs");
const { Call } = require("./transactions.cjs");
const { countRange, deleteListed, listRange } = require("./tx-ranges.cjs");

/** The map alone decides on the types of keys and values. @template T @typedef {[T][T extends unknown ? 0 : never]} Given */
/** @template K @typedef {import("./coding.cjs").KeyRange<Given<K>>} KeyRange */
/** @typedef {{ limit?: number, reverse?: boolean }} Order */

const ORDER = ["limit", "reverse"];

/**
 * Reads and writes keys and ranges of typed maps. Reads see one consistent state, and the transaction's own writes. Writes are sent together
 * after the function has returned.
 *
 * Await every call that returns a promise. If the function returns before such a call ends, as with `items.forEach(async ...)`, the transaction
 * fails with a `TypeError` and writes nothing.
 */
class Transaction {
  #attempt;
  #queues;

  /** @param {import("./attempt.cjs").Attempt} attempt @param {unknown} queues what all maps with the same connections share */
  constructor(attempt, queues) {
    this.#attempt = attempt;
    this.#queues = queues;
  }

  /**
   * Returns the value of a key, or `undefined` if the key does not exist. If you change the value in place, it is written.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @returns {Promise<V | undefined>}
   */
  get(map, key) {
    return this.#reading(() => {
      refuseMore("tx.get(map, key)", arguments, 2);
      return this.#get(map, key);
    });
  }

  /**
   * Returns the values of several keys, with one request.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {readonly Given<K>[]} keys
   * @returns {Promise<(V | undefined)[]>}
   */
  getMany(map, keys) {
    return this.#reading(() => {
      refuseMore("tx.getMany(map, keys)", arguments, 2);
      requireArray(keys, "tx.getMany(map, keys)", "keys");
      return Promise.all(Array.from(keys, async (key) => await this.#get(map, key)));
    });
  }

  /**
   * Returns whether a key exists, with any value.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @returns {Promise<boolean>}
   */
  has(map, key) {
    return this.#reading(() => {
      refuseMore("tx.has(map, key)", arguments, 2);
      const { place, typed } = this.#locate(map, key);
      return this.#attempt.read(place, typed, ({ draft }) => draft.bytes !== undefined);
    });
  }

  /**
   * Returns the keys, like `entries`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K> & Order} [options]
   * @returns {Scan<K>}
   */
  keys(map, options) {
    requireOptions("tx.keys(map, options)", arguments, 1, ORDER, BOUNDS);
    return this.#scan(this.#select(map, ...splitOrder(options), true), ([key]) => key);
  }

  /**
   * Returns the values, like `entries`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K> & Order} [options]
   * @returns {Scan<V>}
   */
  values(map, options) {
    requireOptions("tx.values(map, options)", arguments, 1, ORDER, BOUNDS);
    return this.#scan(this.#select(map, ...splitOrder(options)), ([, value]) => value);
  }

  /**
   * Returns the keys with their values, in key order. Each value is as from `get`. The transaction commits only if no key has come, gone or
   * changed in the part that it has read. `await` returns an array. `for await` loads a page at a time, and skips keys that its body inserts
   * or deletes. The commit depends on each page that was loaded, so prefer `limit` to `break`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K> & Order} [options]
   * @returns {Scan<[K, V]>}
   */
  entries(map, options) {
    requireOptions("tx.entries(map, options)", arguments, 1, ORDER, BOUNDS);
    return this.range(map, ...splitOrder(options));
  }

  /**
   * Returns some keys with their values, like `entries`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K>} range
   * @param {Order} [options]
   * @returns {Scan<[K, V]>}
   */
  range(map, range, options) {
    requireOptions("tx.range(map, { start, end }, options)", arguments, 2, ORDER);
    return this.#scan(this.#select(map, range, options), (entry) => entry);
  }

  /**
   * Calls a function for each entry, like a loop over `entries`. If it returns a promise, the next entry waits for that.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {(value: V, key: K) => unknown} visit
   * @param {KeyRange<K> & Order} [options]
   * @returns {Promise<void>}
   */
  forEach(map, visit, options) {
    // These throw, because a write may not be awaited.
    requireOptions("tx.forEach(map, function, options)", arguments, 2, ORDER, BOUNDS);
    requireFunction(visit, "tx.forEach(map, function, options)");
    const entries = this.entries(map, options);
    return this.#attempt.handOut(this.#attempt.requireAwaited(async () => {
      for await (const [key, value] of entries) await visit(value, key);
    }));
  }

  /**
   * Returns the number of keys in a map or in a range, but at most `limit`. Without a limit, the commit depends only on that number.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K> & { limit?: number }} [options]
   * @returns {Promise<number>}
   */
  size(map, options) {
    return this.#reading(() => {
      requireOptions("tx.size(map, options)", arguments, 1, ["limit"], BOUNDS);
      const { query } = this.#select(map, ...splitOrder(options));
      return this.#attempt.inRange((state) => countRange(state, query));
    });
  }

  /**
   * Sets a key to the value as it is now. If the transaction has read the key, it keeps its expiry unless `ttlMs` is given, and the fields
   * that the map's type does not know. An object that was read from another key brings its own unknown fields instead.
   *
   * If you change the object afterwards, set it again. A change that would be lost fails the transaction with a `TypeError`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @param {Given<V>} value
   * @param {{ ttlMs?: number }} [options]
   */
  set(map, key, value, options) {
    this.#attempt.checkInUse();
    requireOptions("tx.set(map, key, value, options)", arguments, 3, ["ttlMs"]);
    this.#write("set", map, key, value, options?.ttlMs);
  }

  /**
   * Sets a key to exactly this value. Unlike `set`, it keeps no unknown fields and no expiry.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @param {Given<V>} value
   * @param {{ ttlMs?: number }} [options]
   */
  replace(map, key, value, options) {
    this.#attempt.checkInUse();
    requireOptions("tx.replace(map, key, value, options)", arguments, 3, ["ttlMs"]);
    this.#write("replace", map, key, value, options?.ttlMs);
  }

  /**
   * Moves a value, with its unknown fields and its expiry, and returns whether `key` existed. It replaces what `target` has at `targetKey`.
   * If the type of `target` cannot read the value, the transaction fails with a `DecodeError`.
   * @template K, V, L, W
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @param {TypedMap<L, W>} target
   * @param {Given<L>} targetKey
   * @returns {Promise<boolean>}
   */
  move(map, key, target, targetKey) {
    // These throw, because a write may not be awaited.
    this.#attempt.checkInUse();
    refuseMore("tx.move(map, key, target, targetKey)", arguments, 4);
    return this.#attempt.handOut(this.#attempt.move(this.#locate(map, key), this.#locate(target, targetKey, "third")));
  }

  /** Deletes a key, if it exists. @template K, V @param {TypedMap<K, V>} map @param {Given<K>} key */
  delete(map, key) {
    this.#attempt.checkInUse();
    refuseMore("tx.delete(map, key)", arguments, 2);
    const { place, typed } = this.#locate(map, key);
    this.#attempt.write(place, typed, (slot) => slot.delete());
  }

  /**
   * Deletes the keys of a range, and returns their number. They must fit into one request, with the other writes.
   *
   * A range whose given bounds are all `undefined` causes a `TypeError`, as on the map. For all keys, pass `{}`.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {KeyRange<K>} range
   * @param {Order} [options]
   * @returns {Promise<number>}
   */
  deleteRange(map, range, options) {
    // These throw, because a write may not be awaited.
    requireOptions("tx.deleteRange(map, range, options)", arguments, 2, ORDER);
    const { coding, query } = this.#select(map, range, options);
    const named = BOUNDS.filter((name) => name in range);
    if (named.length > 0 && named.every((name) => Reflect.get(range, name) === undefined)) {
      throw new TypeError(`the ${named[0]} of this range is undefined, so it has all keys: if you mean that, pass {}`);
    }
    return this.#attempt.handOut(this.#attempt.inRange((state) => deleteListed(state, coding, query)));
  }

  /**
   * Adds to a whole number without reading it, so other writers cause no conflict. An absent key counts as 0, and the expiry stays.
   * The map must have no `codec`, and its `parse` does not check the sum. If the key holds no whole number, the transaction fails.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @param {number extends V ? number : V extends number ? number : never} amount
   */
  add(map, key, amount) {
    this.#attempt.checkInUse();
    refuseMore("tx.add(map, key, amount)", arguments, 3);
    const { place, typed } = this.#locate(map, key);
    if (!Number.isSafeInteger(amount)) {
      throw new TypeError(`the amount of tx.add must be a safe integer, not ${typeof amount === "number" ? amount : kindOf(amount)}`);
    }
    if (!typed.coding.holdsIntegers(amount)) {
      throw new TypeError(`cannot add to ${typed.coding.describe([key])}: tx.add needs a map of whole numbers without a codec; use tx.get and tx.set`);
    }
    this.#attempt.write(place, typed, (slot) => slot.add(BigInt(amount)));
  }

  /**
   * Lets a key expire `ttlMs` milliseconds after the commit, or never with `Infinity`. Returns whether the key exists.
   * @template K, V
   * @param {TypedMap<K, V>} map
   * @param {Given<K>} key
   * @param {number} ttlMs
   * @returns {Promise<boolean>}
   */
  expire(map, key, ttlMs) {
    // These throw, because a write may not be awaited.
    this.#attempt.checkInUse();
    refuseMore("tx.expire(map, key, ttlMs)", arguments, 3);
    positive("ttlMs", ttlMs);
    const { place, typed } = this.#locate(map, key);
    return this.#attempt.handOut(this.#attempt.read(place, typed, ({ draft }) => {
      if (draft.bytes) draft.expire(ttlMs);
      return draft.bytes !== undefined;
    }));
  }

  /** @param {"set" | "replace"} call @param {TypedMap<any, any>} map @param {unknown} key @param {unknown} value @param {number | undefined} ttlMs */
  #write(call, map, key, value, ttlMs) {
    const { place, typed, typed: { coding } } = this.#locate(map, key);
    const given = { coding, key, value, bytes: coding.encodeValue(key, value), fingerprint: coding.fingerprint(value) };
    this.#attempt.write(place, typed, (slot) => slot[call](given, ttlMs));
  }

  /** @template T @param {() => Promise<T>} read */
  #reading(read) {
    const checked = async () => {
      this.#attempt.checkInUse();
      return await read();
    };
    return this.#attempt.handOut(checked());
  }

  /** @param {TypedMap<any, any>} map @param {unknown} key */
  #get(map, key) {
    const { place, typed } = this.#locate(map, key);
    return this.#attempt.read(place, typed, (slot) => slot.get(typed));
  }

  /**
   * @template Item
   * @param {{ coding: import("./coding.cjs").Coding<any, any>, query: import("./listing.cjs").Query }} selection
   * @param {(entry: [any, any]) => Item} pick
   */
  #scan({ coding, query }, pick) {
    const attempt = this.#attempt;
    /** @type {<T>(step: (state: import("./attempt.cjs").State) => Promise<T>) => Promise<T>} */
    const inRange = (step) => this.#reading(() => attempt.inRange(step));
    /** @type {import("../scan.cjs").Source} */
    const source = {
      async *iterate(decode) {
        /** @type {ReturnType<typeof listRange> | undefined} */
        let entries;
        for (;;) {
          const { done, value } = await inRange((state) => (entries ??= listRange(state, coding, query)).next());
          if (done) return;
          yield decode(value);
        }
      },
      all: (decode) => inRange(async (state) => (await Array.fromAsync(listRange(state, coding, query, Infinity))).map(decode)),
    };
    return new Scan(source, pick);
  }

  /** @param {TypedMap<any, any>} map @param {KeyRange<any>} range @param {Order} [order] */
  #select(map, range, { limit = Infinity, reverse = false } = {}, keysOnly = false) {
    this.#attempt.checkInUse();
    const { source, coding } = this.#partsOf(map, "first");
    refuseAfterInReverse(range, reverse);
    const { start, end } = rangeMessage(coding.encodeRange(range));
    return { coding, query: { span: { map: source.name, start: keyFrom(start), end: keyFrom(end) }, reverse, limit, keysOnly } };
  }

  /** @param {TypedMap<any, any>} map @param {unknown} key */
  #locate(map, key, position = "first") {
    const { source, coding } = this.#partsOf(map, position);
    return { place: placeOf(source.name, coding.encodeKey(key)), typed: { coding, key } };
  }

  /** @param {TypedMap<any, any>} map @param {string} position */
  #partsOf(map, position) {
    if (!(map instanceof TypedMap)) throw new TypeError(`the ${position} argument must be a map from client.typed(name), not ${kindOf(map)}`);
    const parts = TypedMap.partsOf(map);
    if (parts.source.calls.keyQueues !== this.#queues) throw new TypeError("this map belongs to another client than the transaction");
    return parts;
  }
}

/** @param {KeyRange<any> & Order} [options] @returns {[KeyRange<any>, Order]} */
const splitOrder = ({ limit, reverse, ...range } = {}) => [range, { limit, reverse }];

/**
 * @param {import("./store.cjs").Requests} calls
 * @param {string} call with its parameters, for errors
 * @param {any[]} given the function and the options
 * @param {import("./transactions.cjs").Fence} [fence]
 * @returns {Promise<unknown>}
 */
async function transactMaps(calls, call, given, fence) {
  const [change, options] = given;
  requireFunction(change, call);
  requireOptions(call, given, 1, CALL_OPTIONS);
  const timeoutMs = options?.timeoutMs ?? calls.timeoutMs;
  return await Call.run(calls, { ...options, timeoutMs }, fence, (attempt) => change(new Transaction(attempt, calls.keyQueues)));
}

exports.Transaction = Transaction;
exports.transactMaps = transactMaps;
