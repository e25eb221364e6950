// The mirror of a typed map.

"use strict";

const { refuseMore } = require("../arguments.cjs");

/**
 * A copy of a typed map in memory, which is kept up to date until `close()`. Until then, it keeps the process running. Reads use no network,
 * and never return an entry that has expired.
 *
 * After an error, the mirror prints one warning with the code `RAFTMAP_MIRROR`, and keeps trying. While the servers are out of reach, reads
 * return the copy, and `ageMs` grows. While they refuse the client, or belong to another cluster, reads throw that error.
 *
 * Each read decodes its value anew: a change to the result does not change the copy, and a value of another type fails only its own reads.
 * @template K, V
 */
class TypedMirror {
  #mirror;
  #coding;

  /** @param {import("../watch/mirror.cjs").Mirror} mirror @param {import("./coding.cjs").Coding<K, V>} coding */
  constructor(mirror, coding) {
    this.#mirror = mirror;
    this.#coding = coding;
  }

  /** Returns the value of a key, or `undefined` if the key does not exist. @param {K} key @returns {V | undefined} */
  get(key) {
    refuseMore("get(key)", arguments, 1);
    const entry = this.#mirror.get(this.#coding.encodeKey(key));
    return entry && this.#coding.decodeValue(key, entry);
  }

  /** Returns whether a key exists. @param {K} key */
  has(key) {
    refuseMore("has(key)", arguments, 1);
    return this.#mirror.get(this.#coding.encodeKey(key)) !== undefined;
  }

  /** Returns the keys, in order. @returns {K[]} */
  keys() {
    refuseMore("keys()", arguments, 0);
    return this.#mirror.entries().map((entry) => this.#coding.decodeKey(entry));
  }

  /** Returns the keys with their values, in order. @returns {[K, V][]} */
  entries() {
    refuseMore("entries()", arguments, 0);
    return this.#mirror.entries().map((entry) => this.#coding.decodeEntry(entry));
  }

  /** Iterates over the keys with their values, in order. @returns {Iterator<[K, V]>} */
  [Symbol.iterator]() {
    return this.entries().values();
  }

  /** The revision of the last change in this copy. */
  get revision() {
    return this.#mirror.revision;
  }

  /** The time since a server last confirmed that the copy is complete: a few seconds, while the servers can be reached. */
  get ageMs() {
    return this.#mirror.ageMs;
  }

  /**
   * Waits until something has changed since the last call, and returns the revision; `undefined` once the mirror is closed.
   *
   * If no server responds, or the servers refuse the client, it fails with `NotApplied`. The mirror keeps trying.
   */
  async changed() {
    refuseMore("changed()", arguments, 0);
    return await this.#mirror.changed();
  }

  /** Stops updating the copy. */
  close() {
    refuseMore("close()", arguments, 0);
    this.#mirror.close();
  }
}

exports.TypedMirror = TypedMirror;
