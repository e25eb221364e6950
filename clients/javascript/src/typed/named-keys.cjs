// The `transact` of a typed map: a transaction whose keys are named in advance, and whose function changes a `Map` of their values.
//
// Only the final state of that `Map` counts. Its difference from the first state becomes sets and deletes of a transaction, so the rules for
// unknown fields, moves and expiry are those of `slot.cjs`.
//
// For example, a call names a, b, c and d, and reads a = [1], b = [2] and c = [3]. Its function pushes 9 to a, sets d to the array of b,
// and deletes b. The commit puts a = [1, 9] and d = [2], and deletes b. It does not write c, but fails if any of the four keys has changed.

"use strict";

const { placeOf, runFunction } = require("./draft.cjs");
const { Call } = require("./transactions.cjs");

/** @typedef {import("./slot.cjs").Slot} Slot */

/**
 * @template K, V, R
 * @param {import("./map.cjs").Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {readonly K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {import("../client.cjs").PutOptions} options
 * @returns {Promise<R>}
 */
function transactNamed({ calls, name }, coding, named, change, { ttlMs, timeoutMs = calls.timeoutMs, attemptTimeoutMs, signal }) {
  const locate = (/** @type {K} */ key) => placeOf(name, coding.encodeKey(key));
  /** Keys are the same if they are stored alike. @type {Map<string, import("./attempt.cjs").Located>} */
  const byName = new Map();
  for (const key of named) {
    const place = locate(key);
    byName.set(place.name, { place, typed: { coding, key } });
  }
  const keys = [...byName.values()];
  const canonical = (/** @type {K} */ key) => (coding.hasPlainKeys ? key : /** @type {K} */ (byName.get(locate(key).name)?.typed.key) ?? key);

  return Call.runNamed(calls, { timeoutMs, attemptTimeoutMs, signal }, keys, (inOrder) => {
    const slots = new Map(keys.map(({ typed }, at) => [/** @type {K} */ (typed.key), inOrder[at]]));
    const values = new Values(coding, slots, canonical);
    const result = runFunction(calls, change, values.map);
    values.write(ttlMs);
    return result;
  });
}

/** The `Map` of one run of the function. @template K, V */
class Values {
  #coding;
  #slots;
  /** The keys that the function has set, even to the value that they had, with the fingerprint of that value. @type {Map<K, string | undefined>} */
  #assigned = new Map();
  /** @type {Map<K, V>} */
  map = new Map();

  /**
   * @param {import("./coding.cjs").Coding<K, V>} coding
   * @param {Map<K, Slot>} slots
   * @param {(key: K) => K} canonical returns the named key that is stored alike, because a `Map` tells two equal arrays apart
   */
  constructor(coding, slots, canonical) {
    this.#coding = coding;
    this.#slots = slots;
    const { map } = this;
    for (const [key, slot] of slots) if (slot.draft.bytes) map.set(key, slot.get({ coding, key }));

    const set = (/** @type {K} */ given, /** @type {V} */ value) => {
      const key = canonical(given);
      this.#assigned.set(key, coding.fingerprint(value));
      return Map.prototype.set.call(map, key, value);
    };
    // With a subclass, the map would not equal a plain one in the assertions of users.
    Object.defineProperty(map, "set", { value: set });
    for (const name of coding.hasPlainKeys ? [] : /** @type {const} */ (["get", "has", "delete", "getOrInsert", "getOrInsertComputed"])) {
      const value = (/** @type {K} */ key, /** @type {any} */ argument) => Reflect.apply(Map.prototype[name], map, [canonical(key), argument]);
      Object.defineProperty(map, name, { value });
    }
  }

  /** Puts what the function has changed into the slots. @param {number | undefined} ttlMs for each key that is set or changed */
  write(ttlMs) {
    const coding = this.#coding;
    for (const key of this.map.keys()) {
      if (!this.#slots.has(key)) throw new TypeError(`the function set ${coding.describe([key])}, which is not among the keys of the transaction`);
    }
    const entriesByValue = Map.groupBy(this.map, ([, value]) => value);
    for (const [key, slot] of this.#slots) {
      const value = /** @type {V} */ (this.map.get(key));
      if (!this.map.has(key)) {
        slot.delete();
      } else if (this.#assigned.has(key) || !slot.draft.bytes || !Object.is(value, slot.get({ coding, key }))) {
        if (entriesByValue.get(value)?.length !== 1) this.#refuseLateChange(key, value);
        // The function has returned, so no change can follow this set: the slot needs no fingerprint and no `finish`.
        slot.set({ coding, key, value, bytes: coding.encodeValue(key, value), fingerprint: undefined }, ttlMs);
      } else {
        slot.finish();
        if (ttlMs !== undefined && slot.draft.isChanged) slot.draft.expire(ttlMs);
      }
    }
  }

  /** If two keys have the same object, a change after its set may be meant for only one of them. @param {K} key @param {V} value */
  #refuseLateChange(key, value) {
    if (!this.#assigned.has(key) || this.#assigned.get(key) === this.#coding.fingerprint(value)) return;
    const advice = "another key has the same object: set a copy";
    throw new TypeError(`the function changed an object after setting it to ${this.#coding.describe([key])}, and ${advice}`);
  }
}

exports.transactNamed = transactNamed;
