// The reads and commits of the updates of one key.
//
// A commit succeeds only if the key still has the revision that its round has read. For example, round 1 reads revision 5, but another client
// writes revision 6. The failed commit returns that entry, so round 2 needs no read. If it fails too, round 3 reads in a turn, during which
// other writers wait.

"use strict";

const { Draft } = require("./draft.cjs");
const { Revisions } = require("./revisions.cjs");
const { CONFLICTS_BEFORE_TURN, Store, timedOut } = require("./store.cjs");

/** @typedef {import("./store.cjs").RequestOptions & { timeoutMs: number }} Options */

class Rounds {
  #calls;
  #store;
  #place;
  /** What the last conflict has returned. @type {import("./store.cjs").Read | undefined} */
  #found;
  /** These two count from the last successful commit. */
  conflicts = 0;
  #revisions = new Revisions();

  /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place} place */
  constructor(calls, place) {
    this.#calls = calls;
    this.#store = new Store(calls);
    this.#place = place;
  }

  /** Begins a round. @param {Options} options */
  async read(options) {
    const places = [this.#place];
    const found = this.#found;
    this.#found = undefined;
    const { entries } = this.conflicts >= CONFLICTS_BEFORE_TURN
      ? await this.#store.takeTurn(places, places, [], options)
      : found ?? await this.#store.read(places, options);
    this.#revisions.note(places, entries);
    return new Draft(this.#place).read(entries[0]);
  }

  /**
   * Writes the change unless there is a conflict, and returns whether it did.
   * @param {Draft} draft
   * @param {Options} options
   * @param {boolean} mayBeOld whether a caller came after the read, so that the entry needs a check even if nothing is written
   */
  async write(draft, options, mayBeOld) {
    try {
      const succeeded = draft.isChanged ? await this.#commit(draft, options) : !mayBeOld || await this.#isCurrent(draft, options);
      this.#calls.keyQueues.answered();
      this.conflicts = succeeded ? 0 : this.conflicts + 1;
      if (succeeded) this.#revisions = new Revisions();
      return succeeded;
    } finally {
      await this.release();
    }
  }

  /** @param {Draft} draft @param {Options} options */
  async #commit(draft, options) {
    const { succeeded, found } = await this.#store.commitInMap([draft], options);
    this.#found = found;
    if (found) this.#revisions.note([this.#place], found.entries);
    return succeeded;
  }

  /** @param {Draft} draft @param {Options} options */
  async #isCurrent(draft, options) {
    const { entries: [entry] } = await this.#store.read([this.#place], options);
    return entry?.revision === draft.entry?.revision;
  }

  /** Ends a round without a write. */
  release() {
    return this.#store.release();
  }

  /** The error of a call whose time is over. @param {string} key as messages name it @param {number} timeoutMs */
  gaveUp(key, timeoutMs) {
    const reason = this.#revisions.hasChanged(this.#place) ? `other writers kept changing ${key}` : "the call ran out of time before it could commit";
    return timedOut(`${reason}; gave up after ${this.conflicts} conflicts in ${timeoutMs} ms`);
  }
}

exports.Rounds = Rounds;
