// The reads of one attempt of a transaction. They come one by one, but all hold at one revision.

"use strict";

/** @typedef {import("../data.cjs").Entry} Entry */
/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {{ place: Place, entry: Entry | undefined, isUsed: boolean }} Known */

/** The default limit of a response. */
const RESPONSE_BYTES = 4 << 20;

/** Unwinds the function of a transaction. */
class Conflict extends Error {
  name = "Conflict";
  message = "another writer has changed a key that this transaction has read: its function will run again";
}

class Snapshot {
  #read;
  #revision = 0n;
  #readBytes = 0;
  /** By the name of the place. @type {Map<string, Known>} */
  #known = new Map();
  /** The keys for the next request, which waits for the one before. @type {{ places: Map<string, Place>, done: Promise<void> } | undefined} */
  #next;
  /** @type {Promise<void>} */
  #last = Promise.resolve();

  /** @param {(places: Place[]) => Promise<import("./store.cjs").Read>} read */
  constructor(read) {
    this.#read = read;
  }

  /** Takes entries that were read at one revision. @param {Place[]} places @param {import("./store.cjs").Read} read */
  adopt(places, { revision, entries }) {
    this.#revision = revision;
    places.forEach((place, at) => this.#known.set(place.name, { place, entry: entries[at], isUsed: this.#known.get(place.name)?.isUsed ?? false }));
  }

  /**
   * The entry of a key. Rejects with a `Conflict` if it does not fit those that were returned before. The keys that are requested together
   * share a request.
   * @param {Place} place
   */
  async get(place) {
    if (!this.#known.has(place.name)) await this.#request(place);
    const known = /** @type {Known} */ (this.#known.get(place.name));
    known.isUsed = true;
    return known.entry;
  }

  /** @param {Place} place */
  #request(place) {
    if (!this.#next) {
      /** @type {Map<string, Place>} */
      const places = new Map();
      this.#last = this.#last.then(() => {
        this.#next = undefined;
        return this.#fetch([...places.values()]);
      });
      this.#next = { places, done: this.#last };
    }
    this.#next.places.set(place.name, place);
    return this.#next.done;
  }

  /** @param {Place[]} places */
  async #fetch(places) {
    const read = await this.#read(places);
    for (const entry of read.entries) this.#readBytes += entry ? entry.key.length + entry.value.length : 0;
    if (this.#known.size === 0) return this.adopt(places, read);
    const revision = this.#revision;
    // A key that was last set no later than the snapshot had the same value there. An absent one may have been deleted since.
    const fits = read.revision === revision || read.entries.every((entry) => entry && entry.revision <= revision);
    // Keys that exceed one response would otherwise fail only while others write.
    if (fits && this.#readBytes <= RESPONSE_BYTES) return this.adopt(places, { ...read, revision });

    const earlier = [...this.#known.values()];
    const all = [...earlier.map(({ place }) => place), ...places];
    const again = await this.#read(all);
    if (earlier.some(({ entry, isUsed }, at) => isUsed && entry?.revision !== again.entries[at]?.revision)) throw new Conflict();
    this.adopt(all, again);
  }
}

exports.Conflict = Conflict;
exports.Snapshot = Snapshot;
