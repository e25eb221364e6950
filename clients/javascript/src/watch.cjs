// What a watch knows, and where it goes on at another server. No clock and no sockets.

"use strict";

const { Entry, rangeMessage } = require("./data.cjs");
const { dataJson, number, withJson } = require("./json.cjs");

/** @typedef {"put" | "extended" | "deleted" | "expired"} ChangeKind */

/** @type {Record<string, ChangeKind>} */
const KINDS = { PUT: "put", EXTENDED: "extended", DELETED: "deleted", EXPIRED: "expired" };

/** A change of one key. */
class Change {
  /** @param {ChangeKind} kind @param {Entry} entry @param {bigint} revision */
  constructor(kind, entry, revision) {
    /** @type {import("./data.cjs").Bytes} */
    this.key = entry.key;
    /** `put`, also for the entries that were there before; `extended`: it expires at another time; `deleted` or `expired`. */
    this.kind = kind;
    /** The key as it is from then on. `undefined` if it is gone. */
    this.entry = kind === "put" || kind === "extended" ? entry : undefined;
    /** Revision of the change. */
    this.revision = revision;
  }

  /** The key as text. */
  get keyText() {
    return this.key.toString();
  }

  /** For `JSON.stringify`, as `Entry.toJSON`. */
  toJSON() {
    return { ...dataJson("key", this.key), kind: this.kind, entry: this.entry, revision: number(this.revision) };
  }
}

/**
 * What changed since the last time.
 * @typedef {object} Changes
 * @property {boolean} reset Whether these are all entries that there are: forget those of before. So it is at the beginning, and after a
 *   break that was longer than what the servers remember.
 * @property {Change[]} changes In order.
 * @property {bigint} revision Nothing is missing up to this revision. A later watch can go on `after` it.
 * @property {number} timeMs The cluster's clock there, in milliseconds since 1970: entries that expire up to then are gone, also if no change has
 *   said so yet.
 */

/**
 * `WatchResponse` in JSON. The entry of a key that is gone is the key alone.
 * @typedef {{ key: string, revision?: string }} EntryMessage
 * @typedef {{ cause: string, entry: EntryMessage, revision: string }} ChangeMessage
 * @typedef {{ reset?: boolean, changes?: ChangeMessage[], through?: string, clusterTimeMs?: string, next?: string }} Page
 */

class Watch {
  #ranges;
  #keysOnly;
  #after;
  #from = "";
  /** What came since the last revision that was complete. @type {Change[]} */
  #held = [];
  #resets = false;
  /** Servers of earlier versions do not always tell it. */
  #timeMs = 0;

  /** @param {import("./data.cjs").Data | import("./data.cjs").Range} range @param {{ after: bigint | number, keysOnly: boolean }} options */
  constructor(range, { after, keysOnly }) {
    const { start, end } = rangeMessage(range);
    if (end && Buffer.compare(Buffer.from(start, "base64"), Buffer.from(end, "base64")) >= 0) throw new RangeError("no key is in this range");
    this.#ranges = [{ start, end }];
    this.#after = `${BigInt(after)}`;
    this.#keysOnly = keysOnly;
  }

  /** Nothing is missing up to this revision. */
  get revision() {
    return BigInt(this.#after);
  }

  /** The cluster's clock there, in milliseconds since 1970. */
  get timeMs() {
    return this.#timeMs;
  }

  /** What the next server is asked for. */
  get message() {
    return { ranges: this.#ranges, after: this.#after, from: this.#from, keysOnly: this.#keysOnly };
  }

  /** Forgets the position, which means nothing in another cluster. The next server sends all entries. */
  startOver() {
    this.#after = "0";
    this.#from = "";
  }

  /**
   * Takes in a page, and returns what is complete now, if anything changed.
   * @param {Page} page
   * @returns {Changes | undefined}
   */
  take({ reset = false, changes = [], through = "0", clusterTimeMs = "0", next = "" }) {
    // With the entries comes another time, if the cluster's was corrected.
    if (reset) [this.#held, this.#timeMs] = [[], 0];
    this.#resets ||= reset;
    for (const { cause, entry, revision } of changes) {
      if (KINDS[cause]) this.#held.push(new Change(KINDS[cause], new Entry({ revision: "0", ...entry }), BigInt(revision)));
    }
    this.#from = next;
    if (through === "0") return undefined;
    this.#after = through;
    this.#timeMs = Math.max(this.#timeMs, Number(clusterTimeMs));
    const complete = withJson({ reset: this.#resets, changes: this.#held, revision: BigInt(through), timeMs: this.#timeMs });
    this.#resets = false;
    this.#held = [];
    return complete.reset || complete.changes.length > 0 ? complete : undefined;
  }
}

exports.Change = Change;
exports.Watch = Watch;
