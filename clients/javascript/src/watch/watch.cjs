// What a watch knows, and where it resumes at another server. It has no clock and no sockets.
//
// The caller gets a change only together with all others up to a revision. For example, a watch is complete up to revision 7, and a page
// brings a part of revision 8. The watch keeps these changes back. The next page, from any server, brings the rest and `through` = 9. Only
// then does the caller get one batch, with all changes of 8 and 9.

"use strict";

const { Entry, rangeMessage } = require("../data.cjs");
const { dataJson, number, withJson } = require("../json.cjs");

/** @typedef {"put" | "extended" | "deleted" | "expired"} ChangeKind */

/** @type {Record<string, ChangeKind>} */
const KINDS = { PUT: "put", EXTENDED: "extended", DELETED: "deleted", EXPIRED: "expired" };

/** A change of one key. */
class Change {
  /** @param {ChangeKind} kind @param {Entry} entry @param {bigint} revision */
  constructor(kind, entry, revision) {
    /** The key, as it is stored. @type {import("../data.cjs").Bytes} */
    this.key = entry.key;
    /** `put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed. */
    this.kind = kind;
    /** The entry after the change; `undefined` if the key was deleted or has expired. */
    this.entry = kind === "put" || kind === "extended" ? entry : undefined;
    /** The revision of the change. */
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
 * @property {boolean} reset Whether the batch has all entries, so that it replaces your copy. That holds for the first batch, and if the
 *   servers have discarded changes that the watch needs.
 * @property {Change[]} changes The changes, in order.
 * @property {bigint} revision Nothing is missing up to this revision. Pass it as `after` to continue in another watch.
 * @property {number} timeMs The cluster's time, in milliseconds since 1970. Treat entries that expire by then as gone.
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
  #timeMs = 0;

  /** @param {import("../data.cjs").Data | import("../data.cjs").Range} range @param {{ after: bigint | number, keysOnly: boolean }} options */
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
