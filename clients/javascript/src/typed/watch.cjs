// The watch of a typed map.

"use strict";

const { DecodeError } = require("../errors.cjs");

/**
 * @template K
 * @typedef {object} ChangedKey
 * @property {K} key The key.
 * @property {bigint} revision The revision of the change.
 * @property {number} [expiresAtMs] When the key expires, by the cluster's clock, in milliseconds since 1970.
 * @property {import("../errors.cjs").DecodeError} [error] Set if the key or value is of another type. Reading `key` or `value` then throws
 *   it, so check `error` first to skip such a change and keep watching.
 */

/**
 * @template V
 * @typedef {object} NewValue
 * @property {"put" | "extended"} kind `put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed.
 * @property {V} value The value after the change.
 */

/**
 * @typedef {object} Removal
 * @property {"deleted" | "expired"} kind The key is gone.
 * @property {undefined} value A key that is gone has no value.
 */

/**
 * A change of one key.
 * @template K, V
 * @typedef {ChangedKey<K> & (NewValue<V> | Removal)} TypedChange
 */

/**
 * @template K, V
 * @typedef {object} OwnTypedChanges
 * @property {TypedChange<K, V>[]} changes The changes, in order.
 */

/**
 * What changed since the last time.
 * @template K, V
 * @typedef {Omit<import("../watch/watch.cjs").Changes, "changes"> & OwnTypedChanges<K, V>} TypedChanges
 */

/**
 * @template K, V
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {import("../watch/watch.cjs").Change} change
 * @returns {TypedChange<K, V>}
 */
function decodeChange(coding, change) {
  const { kind, entry, revision } = change;
  /** @type {any} */
  const typed = { kind, revision };
  if (entry?.expiresAtMs) typed.expiresAtMs = entry.expiresAtMs;
  try {
    typed.key = coding.decodeKey(change);
    typed.value = entry && coding.decodeValue(typed.key, entry);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    typed.error = error;
    const get = () => {
      throw error;
    };
    if (!("key" in typed)) Object.defineProperty(typed, "key", { get, enumerable: true });
    Object.defineProperty(typed, "value", { get, enumerable: true });
  }
  return typed;
}

/**
 * The changes of a typed map, for `for await`. If no server answers in time, the loop ends with `NotApplied`. Another loop over the same
 * watch continues where it was. A signal, or closing the client, ends the loop without an error.
 * @template K, V
 */
class TypedWatch {
  #watching;
  #coding;

  /** @param {import("../watch/watching.cjs").Watching} watching @param {import("./coding.cjs").Coding<K, V>} coding */
  constructor(watching, coding) {
    this.#watching = watching;
    this.#coding = coding;
  }

  /** Nothing is missing up to this revision. It also rises while nothing changes. */
  get revision() {
    return this.#watching.revision;
  }

  /** Waits for the next batch of changes. @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
  async next() {
    const { value } = await this.#watching.next();
    if (!value) return { done: true, value: undefined };
    return { done: false, value: { ...value, changes: value.changes.map((change) => decodeChange(this.#coding, change)) } };
  }

  /** Ends the watch, as `break` does. @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
  async return() {
    await this.#watching.return();
    return { done: true, value: undefined };
  }

  /** Continues after the last batch that the watch has returned. */
  [Symbol.asyncIterator]() {
    return this;
  }
}

exports.TypedWatch = TypedWatch;
