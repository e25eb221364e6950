// Which keys have changed during a call. A failed commit does not say so, and an error must blame no other key.

"use strict";

/** @typedef {import("./draft.cjs").Place} Place */

/** What the reads of one call have found. */
class Revisions {
  /** By the name of the place. @type {Map<string, bigint | undefined>} */
  #first = new Map();
  /** @type {Set<string>} */
  #changed = new Set();

  /** @param {Place[]} places @param {(import("../data.cjs").Entry | undefined)[]} entries one for each place */
  note(places, entries) {
    places.forEach(({ name }, at) => {
      const revision = entries[at]?.revision;
      if (this.#first.getOrInsert(name, revision) !== revision) this.#changed.add(name);
    });
  }

  /** @param {Place} place */
  hasChanged({ name }) {
    return this.#changed.has(name);
  }
}

exports.Revisions = Revisions;
