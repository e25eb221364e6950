// The watch of a typed map.

"use strict";

const { DecodeError } = require("../errors.cjs");

/**
 * A change of one key. If its key or value is of another type, `error` says so, and to read that property throws it.
 * @template K, V
 * @typedef {{ key: K, revision: bigint, expiresAtMs?: number, error?: import("../errors.cjs").DecodeError }
 *   & ({ kind: "put" | "extended", value: V } | { kind: "deleted" | "expired", value: undefined })} TypedChange
 */

/**
 * What changed since the last time.
 * @template K, V
 * @typedef {Omit<import("../watch.cjs").Changes, "changes"> & { changes: TypedChange<K, V>[] }} TypedChanges
 */

/**
 * @template K, V
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {import("../watch.cjs").Change} change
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
 * watch continues where it was.
 * @template K, V
 */
class TypedWatch {
  #watching;
  #coding;

  /** @param {import("../watching.cjs").Watching} watching @param {import("./coding.cjs").Coding<K, V>} coding */
  constructor(watching, coding) {
    this.#watching = watching;
    this.#coding = coding;
  }

  /** Nothing is missing up to this revision. It also rises while nothing changes. */
  get revision() {
    return this.#watching.revision;
  }

  /** @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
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

  [Symbol.asyncIterator]() {
    return this;
  }
}

exports.TypedWatch = TypedWatch;
