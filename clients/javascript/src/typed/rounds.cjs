// How an update of one map reads and writes, and what it does after each conflict.

"use strict";

const { Draft } = require("./draft.cjs");
const { Revisions } = require("./revisions.cjs");
const { Store, timedOut } = require("./store.cjs");

/** After this many conflicts, a call asks the leader for a turn. */
const CONFLICTS_BEFORE_TURN = 2;

/** @typedef {import("./store.cjs").RequestOptions & { timeoutMs: number }} Options */

class Rounds {
  #calls;
  #store;
  #places;
  /** What the last conflict has returned. @type {(import("../data.cjs").Entry | undefined)[] | undefined} */
  #entries;
  /** These two count from the last write. */
  conflicts = 0;
  #revisions = new Revisions();

  /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place[]} places */
  constructor(calls, places) {
    this.#calls = calls;
    this.#store = new Store(calls);
    this.#places = places;
  }

  /** A draft for each key. @param {Options} options */
  async read(options) {
    const entries = await this.#read(options);
    this.#revisions.note(this.#places, entries);
    return this.#places.map((place, at) => new Draft(place).read(entries[at]));
  }

  /** @param {Options} options @returns {Promise<(import("../data.cjs").Entry | undefined)[]>} */
  async #read(options) {
    const known = this.#entries;
    this.#entries = undefined;
    if (this.conflicts >= CONFLICTS_BEFORE_TURN) return (await this.#store.takeTurn(this.#places, this.#places, [], options)).entries;
    return known ?? (await this.#store.read(this.#places, options)).entries;
  }

  /**
   * Writes the changes unless there is a conflict, and returns whether it did.
   * @param {Draft[]} drafts
   * @param {Options} options With only the rest of its timeout, a call with many conflicts would end with an unknown outcome.
   * @param {boolean} [mayBeOld] whether a caller came after the read, so that the entries need a check even if nothing is written
   */
  async write(drafts, options, mayBeOld = false) {
    try {
      const succeeded = await this.#write(drafts, options, mayBeOld);
      this.#calls.keyQueues.answered();
      this.conflicts = succeeded ? 0 : this.conflicts + 1;
      if (succeeded) this.#revisions = new Revisions();
      return succeeded;
    } finally {
      await this.release();
    }
  }

  /** @param {Draft[]} drafts @param {Options} options @param {boolean} mayBeOld */
  async #write(drafts, options, mayBeOld) {
    if (!drafts.some((draft) => draft.isChanged)) {
      if (!mayBeOld) return true;
      const { entries } = await this.#store.read(this.#places, options);
      return drafts.every(({ entry }, at) => entry?.revision === entries[at]?.revision);
    }
    if (this.#store.hasTurn) return await this.#store.commit(drafts, [], options);
    const { succeeded, entries } = await this.#store.commitInMap(drafts, options);
    if (succeeded) return true;
    this.#entries = entries;
    this.#revisions.note(this.#places, entries);
    return false;
  }

  /** The round ends without a write. */
  release() {
    return this.#store.release();
  }

  /**
   * The error of a call whose time is over.
   * @param {(changed: number[]) => string} describe names the keys at these positions
   * @param {number} timeoutMs
   */
  gaveUp(describe, timeoutMs) {
    const changed = this.#places.flatMap((place, at) => (this.#revisions.hasChanged(place) ? [at] : []));
    const reason = changed.length > 0 ? `other writers kept changing ${describe(changed)}` : "the call ran out of time before it could commit";
    return timedOut(`${reason}; gave up after ${this.conflicts} conflicts in ${timeoutMs} ms`);
  }
}

exports.CONFLICTS_BEFORE_TURN = CONFLICTS_BEFORE_TURN;
exports.Rounds = Rounds;
