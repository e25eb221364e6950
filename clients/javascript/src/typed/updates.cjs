// Runs the `transact` of a typed map: reads the keys, writes the changes if the keys are still the same, and starts again if they are not.

"use strict";

const { performance } = require("node:perf_hooks");
const { placeOf, runFunction } = require("./draft.cjs");
const { checkNothingIsLost } = require("./moves.cjs");
const { Rounds } = require("./rounds.cjs");
const { ranOutOfTime } = require("./store.cjs");

/**
 * The map behind a typed map.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {import("./store.cjs").Requests} calls Those of the client.
 * @property {string} name
 * @property {number} timeoutMs
 * @property {(change: (tx: import("./tx.cjs").Transaction) => unknown, options?: import("../client.cjs").CallOptions) => Promise<any>} transact
 */

/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {import("../client.cjs").PutOptions} options
 * @returns {Promise<R>}
 */
async function transact({ calls, name, timeoutMs: defaultMs }, coding, named, change, { ttlMs, timeoutMs = defaultMs, ...others }) {
  const keys = [...new Set(named)];
  const places = keys.map((key) => placeOf(name, coding.encodeKey(key)));
  const options = { ...others, timeoutMs };
  return await calls.keyQueues.run(places, options, async (firstMs) => {
    const deadline = performance.now() + timeoutMs;
    const rounds = new Rounds(calls, places);
    try {
      for (let readMs = firstMs; readMs > 0; readMs = deadline - performance.now()) {
        const drafts = await rounds.read({ ...options, timeoutMs: Math.ceil(readMs) });
        const result = apply(coding, keys, drafts, (values) => runFunction(calls, change, values), ttlMs);
        if (performance.now() >= deadline) break;
        if (await rounds.write(drafts, options)) return result;
      }
    } catch (error) {
      if (rounds.conflicts === 0 || !ranOutOfTime(error)) throw error;
    } finally {
      await rounds.release();
    }
    throw rounds.gaveUp((changed) => coding.describe(changed.map((at) => keys[at])), timeoutMs);
  });
}

/**
 * Runs the function, puts its changes into the drafts, and returns its result.
 * @template K, V, R
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} keys
 * @param {import("./draft.cjs").Draft[]} drafts one for each key
 * @param {(values: Map<K, V>) => R} change
 * @param {number | undefined} ttlMs
 */
function apply(coding, keys, drafts, change, ttlMs) {
  /** @type {Map<K, V>} */
  const values = new Map();
  const opened = drafts.map(({ bytes }, at) => {
    const read = bytes && coding.open(keys[at], bytes);
    if (read) values.set(keys[at], read.value);
    return read;
  });
  const assigned = recordSets(coding, values);

  const result = change(values);
  const named = new Set(keys);
  for (const key of values.keys()) {
    if (!named.has(key)) throw new TypeError(`the function set ${coding.describe([key])}, which is not among the keys of the transaction`);
  }

  // An object that the function moves to another key takes its unknown fields along.
  const origins = new Map(opened.flatMap((read) => (typeof read?.value === "object" && read.value ? [[/** @type {V} */ (read.value), read]] : [])));
  /** @type {Map<V, number>} */
  const uses = new Map();
  for (const value of values.values()) uses.set(value, (uses.get(value) ?? 0) + 1);
  /** @type {import("./moves.cjs").Stored[][]} */
  const [removed, inserted] = [[], []];
  keys.forEach((key, at) => {
    const [own, value] = [opened[at], /** @type {V} */ (values.get(key))];
    if (!values.has(key)) {
      if (own && !uses.has(own.value)) removed.push({ coding, key, bytes: own.stored });
      return drafts[at].delete();
    }
    if (!assigned.has(key) && own && own.value === value && !coding.hasChanged(own)) return;
    if (assigned.has(key) && uses.get(value) !== 1 && assigned.get(key) !== coding.fingerprint(value)) {
      throw new TypeError(`the function changed an object after setting it to ${coding.describe([key])}, and another key has the same object: set a copy`);
    }
    const { bytes } = coding.rewrite(key, value, origins.get(value) ?? own);
    if (!own && !origins.has(value)) inserted.push({ coding, key, bytes });
    if (assigned.has(key) || !own?.stored.equals(bytes)) drafts[at].set(bytes, ttlMs);
  });
  checkNothingIsLost(removed, inserted);
  return result;
}

/**
 * The keys that are set from now on, even to the value that they have, with the fingerprint of each value at its set.
 * @template K, V
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {Map<K, V>} values
 */
function recordSets(coding, values) {
  /** @type {Map<K, string | undefined>} */
  const assigned = new Map();
  const set = (/** @type {K} */ key, /** @type {V} */ value) => {
    assigned.set(key, coding.fingerprint(value));
    return Map.prototype.set.call(values, key, value);
  };
  Object.defineProperty(values, "set", { value: set });
  return assigned;
}

exports.transact = transact;
