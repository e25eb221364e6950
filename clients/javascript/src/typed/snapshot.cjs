// The reads of one attempt of a transaction. They come one by one, but all that the function sees holds at one revision.
//
// For example, the function reads a at revision 10, and then b at revision 12. If b was last set at 9, it had the same value at 10, and fits.
// If b was set at 11 or is absent, a and b are read again together. If a is unchanged, the snapshot moves to the new revision. Otherwise,
// the attempt ends with a `Conflict`.

"use strict";

const { merge, nameOf } = require("./listing.cjs");

/** @typedef {import("../data.cjs").Entry} Entry */
/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {{ place: Place, entry: Entry | undefined, isUsed: boolean }} Known */
/** @typedef {import("./listing.cjs").Query} Query */
/** @typedef {import("./listing.cjs").Span} Span */
/** @typedef {import("./store.cjs").RangeCondition} RangeCondition */
/**
 * @typedef {object} Reader
 * @property {(places: Place[], spans: Span[]) => Promise<import("./store.cjs").Read>} read
 * @property {(query: Query, limit: number) => Promise<import("./listing.cjs").Page>} scan
 * @property {(places: Place[]) => Promise<void>} checkFits
 */

/** The default limit of a response. */
const RESPONSE_BYTES = 4 << 20;
/** The limit of a request. */
const RANGES_MAX = 1000;

/** Unwinds the function of a transaction. */
class Conflict extends Error {
  name = "Conflict";
  message = "another writer has changed a key or a range that this transaction has read: its function will run again";
}

class Snapshot {
  #reader;
  /** @type {bigint | undefined} */
  #revision;
  #readBytes = 0;
  /** By the name of the place. @type {Map<string, Known>} */
  #known = new Map();
  /** What it has found in ranges. @type {Map<string, RangeCondition>} */
  #ranges = new Map();
  /** The ranges that the function has asked for, without their limits. @type {Span[]} */
  asked = [];
  /** Whether the function deletes one of them. */
  deletesRange = false;
  /** The keys for the next request, which waits for the one before. @type {{ places: Map<string, Place>, done: Promise<void> } | undefined} */
  #next;
  /** @type {Promise<unknown>} */
  #last = Promise.resolve();

  /** @param {Reader} reader */
  constructor(reader) {
    this.#reader = reader;
  }

  /** The conditions of the commit on ranges. */
  get ranges() {
    return [...this.#ranges.values()];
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
    return this.use(place);
  }

  /** The entry of a key that is read already. Later reads have to fit it. @param {Place} place */
  use(place) {
    const known = /** @type {Known} */ (this.#known.get(place.name));
    known.isUsed = true;
    return known.entry;
  }

  /**
   * The next page of a range, with the writes of the transaction. Rejects like `get`.
   * @param {Query} query
   * @param {import("./listing.cjs").Written} written
   * @param {number} limit how many stored keys to read
   */
  list(query, written, limit) {
    return this.#inOrder(async () => {
      const page = await this.#reader.scan(query, limit);
      const { revision } = page;
      const listing = merge(query, page, written);
      // If an earlier condition on this part still holds, the same number means the same keys.
      const name = `${listing.storedCount} keys ${nameOf(listing.read)}`;
      this.#ranges.getOrInsert(name, { span: listing.read, keys: listing.storedCount, revision, countOnly: false });
      this.#revision ??= revision;
      // Too many ranges must always fail. Otherwise, a function that only reads would fail only while others write.
      if (revision !== this.#revision || this.#ranges.size > RANGES_MAX) await this.#readTogether([]);
      return listing;
    });
  }

  /** The number of stored keys in each span. Rejects like `get`. @param {Span[]} spans */
  count(spans) {
    return this.#inOrder(async () => {
      const missing = spans.filter((span) => !this.#ranges.has(nameOf(span)));
      if (missing.length > 0) await this.#readTogether([], missing);
      return spans.map((span) => /** @type {RangeCondition} */ (this.#ranges.get(nameOf(span))).keys);
    });
  }

  /** Rejects if one request cannot name these keys. @param {Place[]} places of one map */
  checkFits(places) {
    return this.#reader.checkFits(places);
  }

  /** Each read has to fit all earlier ones. @template T @param {() => Promise<T>} read */
  #inOrder(read) {
    const done = this.#last.then(read);
    this.#last = done;
    return done;
  }

  /** @param {Place} place */
  #request(place) {
    if (!this.#next) {
      /** @type {Map<string, Place>} */
      const places = new Map();
      const done = this.#inOrder(() => {
        this.#next = undefined;
        return this.#fetch([...places.values()]);
      });
      this.#next = { places, done };
    }
    this.#next.places.set(place.name, place);
    return this.#next.done;
  }

  /** @param {Place[]} places */
  async #fetch(places) {
    const read = await this.#reader.read(places, []);
    for (const entry of read.entries) this.#readBytes += entry ? entry.key.length + entry.value.length : 0;
    const revision = this.#revision;
    if (revision === undefined) return this.adopt(places, read);
    // A key that was last set no later than the snapshot had the same value there. An absent one may have been deleted since.
    const fits = read.revision === revision || read.entries.every((entry) => entry && entry.revision <= revision);
    // Keys that exceed one response would otherwise fail only while others write.
    if (fits && this.#readBytes <= RESPONSE_BYTES) return this.adopt(places, { ...read, revision });
    await this.#readTogether(places);
  }

  /** Reads all that is known again at one revision, with further keys and counts. @param {Place[]} places @param {Span[]} counted */
  async #readTogether(places, counted = []) {
    const [earlier, { ranges }] = [[...this.#known.values()], this];
    const all = [...earlier.map(({ place }) => place), ...places];
    const again = await this.#reader.read(all, [...ranges.map(({ span }) => span), ...counted]);
    const { revision, entries, ranges: states = [] } = again;
    if (earlier.some(({ entry, isUsed }, at) => isUsed && entry?.revision !== entries[at]?.revision)) throw new Conflict();
    if (!ranges.every((condition, at) => holds(condition, states[at]))) throw new Conflict();
    counted.forEach((span, at) => this.#ranges.set(nameOf(span), { span, keys: states[ranges.length + at].keys, revision, countOnly: true }));
    this.adopt(all, again);
  }
}

/** @param {RangeCondition} condition @param {import("./store.cjs").RangeState} state */
const holds = ({ keys, revision, countOnly }, state) => state.keys === keys && (countOnly || state.newestRevision <= revision);

exports.Conflict = Conflict;
exports.RANGES_MAX = RANGES_MAX;
exports.Snapshot = Snapshot;
