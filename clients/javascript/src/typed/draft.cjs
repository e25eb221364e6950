// One run of the function of `update` or `transact`: from the entries that were read to the transaction that writes its changes.

"use strict";

const { del, hasRevision, keyMessage, put } = require("../data.cjs");
const { synchronous } = require("./coding.cjs");

/** @typedef {import("../data.cjs").Entry} Entry */

/** Functions are synchronous, so at most one runs. */
let isRunning = false;

/** The function could not wait for such a call, and would start it again at each conflict. @param {string} call */
function refuseNested(call) {
  if (isRunning) throw new TypeError(`${call} cannot be called in the function of an update or transact: name all keys in one transact`);
}

/**
 * Runs the function, and returns its result and the operations that write what it changed.
 * @template K, V, R
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {Map<K, string>} keys with their stored form
 * @param {(Entry | undefined)[]} entries one for each key
 * @param {(values: Map<K, V>) => R} change
 */
function draft(coding, keys, entries, change) {
  /** @type {Map<K, V>} */
  const values = new Map();
  const named = Array.from(keys, ([key, stored], at) => {
    const entry = entries[at];
    if (!entry) return { key, stored };
    const value = coding.decodeValue(key, entry);
    values.set(key, value);
    return { key, stored, entry, before: encodedAgain(coding, key, value) };
  });

  const result = run(change, values);
  for (const key of values.keys()) {
    if (!keys.has(key)) throw new TypeError(`the function set ${coding.describe([key])}, which is not among the keys of the transaction`);
  }

  /** @type {object[]} */
  const operations = [];
  for (const { key, stored, entry, before } of named) {
    const after = values.has(key) ? coding.encodeValue(key, /** @type {V} */ (values.get(key))) : undefined;
    if (!after && entry) operations.push(del(stored));
    if (!after || before?.equals(after)) continue;
    operations.push(put(stored, after));
    // A put removes the expiry.
    if (entry?.expiresAtMs) operations.push({ expireAt: { key: keyMessage(stored), timeMs: `${entry.expiresAtMs}` } });
  }
  return { result, operations };
}

/**
 * A value that was read, as this client writes it: another client may have written it with other spaces or escapes.
 * @template K, V
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K} key
 * @param {V} value
 */
function encodedAgain(coding, key, value) {
  try {
    // A copy, since the bytes of a codec may be the value itself, which the function can change.
    return Buffer.from(coding.encodeValue(key, value));
  } catch {
    return undefined; // the function can still replace it
  }
}

/** @template T, R @param {(values: T) => R} change @param {T} values */
function run(change, values) {
  isRunning = true;
  try {
    return synchronous(change(values), "the function of an update or transact");
  } finally {
    isRunning = false;
  }
}

/**
 * The conditions that hold while the keys are unchanged. A new expiry keeps the revision, so it needs conditions of its own.
 * @param {string[]} keys as they are stored
 * @param {(Entry | undefined)[]} entries one for each key
 */
function unchanged(keys, entries) {
  return {
    revisions: keys.map((key, at) => hasRevision(key, entries[at]?.revision ?? 0n)),
    expiries: keys.flatMap((key, at) => (entries[at] ? [{ key: keyMessage(key), expiresAtMs: `${entries[at].expiresAtMs ?? 0}` }] : [])),
  };
}

exports.draft = draft;
exports.refuseNested = refuseNested;
exports.unchanged = unchanged;
