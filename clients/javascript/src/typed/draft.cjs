// The change of one key in an update or a transaction: from the entry that was read to the conditions and operations that write it.
//
// Whatever the change keeps of the entry becomes a condition. For example, a key was read at revision 5 with an expiry at 9,000, and gets a new
// value. The commit requires that revision and that expiry, puts the value, and lets the key expire at 9,000 again.

"use strict";

const { keyMessage } = require("../data.cjs");
const { CODE, runSynchronous } = require("../outside.cjs");
const { synchronous } = require("./coding.cjs");

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** @typedef {import("../data.cjs").Entry} Entry */
/** A key of a map, with the key in base64. `name` is unique among all maps. @typedef {{ map: string, key: string, name: string }} Place */
/** @typedef {{ bytes: Bytes | undefined, ttlMs: number | undefined, expiryOf: Draft }} Moved */

/** @param {string} map @param {import("../data.cjs").Data} stored @returns {Place} */
function placeOf(map, stored) {
  const key = keyMessage(stored);
  return { map, key, name: `${key} ${map}` };
}

class Draft {
  /** Whether the change depends on the key's entry. */
  isRead = false;
  /** @type {Entry | undefined} */
  entry;
  /** The value as the function sees it now. @type {Bytes | undefined} */
  bytes;
  /** `undefined` keeps the expiry, and `Infinity` removes it. @type {number | undefined} */
  #ttlMs;
  /** Whether even an unchanged value is written. */
  #isSet = false;
  /** The draft whose entry has the expiry to keep. @type {Draft} */
  #expiryOf = this;
  /** Whether a moved value keeps the expiry of this entry. */
  #hasLentExpiry = false;
  /** What the commit adds to a value that is not known. @type {bigint | undefined} */
  addition;

  /** A key that is written without being read. @param {Place} place */
  constructor(place) {
    this.place = place;
  }

  /** @param {Entry | undefined} entry */
  read(entry) {
    this.isRead = true;
    this.entry = entry;
    this.bytes = entry?.value;
    return this;
  }

  /** @param {Bytes} bytes @param {number} [ttlMs] */
  set(bytes, ttlMs) {
    this.bytes = bytes;
    this.addition = undefined;
    this.#ttlMs = ttlMs ?? this.#ttlMs;
    this.#isSet ||= ttlMs !== undefined;
  }

  delete() {
    this.bytes = this.addition = undefined;
    this.#ttlMs = Infinity;
    this.#isSet = true;
  }

  /** Deletes the key, and returns what `receive` needs. @returns {Moved} */
  take() {
    const moved = { bytes: this.bytes, ttlMs: this.#ttlMs, expiryOf: this.#expiryOf };
    if (moved.ttlMs === undefined) moved.expiryOf.#hasLentExpiry = true;
    this.delete();
    return moved;
  }

  /** @param {Moved} moved */
  receive({ bytes, ttlMs, expiryOf }) {
    [this.bytes, this.#ttlMs, this.#expiryOf, this.#isSet] = [bytes, ttlMs, expiryOf, true];
    this.addition = undefined;
  }

  /** @param {number} ttlMs */
  expire(ttlMs) {
    this.#ttlMs = ttlMs;
  }

  /** Whether the key exists after the change. */
  get exists() {
    return this.bytes !== undefined || this.addition !== undefined;
  }

  /** Whether there is anything to write. */
  get isChanged() {
    const { entry, bytes } = this;
    if (!bytes) return entry !== undefined || !this.isRead;
    return this.#ttlMs !== undefined || this.#expiryOf !== this || !entry?.value.equals(bytes);
  }

  /** The conditions that hold while the key is unchanged, and the operations that write the change. */
  get changes() {
    const { place: { key }, entry, bytes, addition } = this;
    if (addition !== undefined) return { conditions: [], then: [{ add: { key, amount: `${addition}` } }] };
    /** @type {object[]} */
    const conditions = this.isRead ? [{ key, revision: `${entry?.revision ?? 0}` }] : [];
    const { isChanged } = this;
    const keepsExpiry = isChanged && bytes && this.#ttlMs === undefined;
    // A new expiry keeps the revision, so it needs a condition of its own.
    if (entry && (keepsExpiry || this.#hasLentExpiry)) conditions.push({ key, expiresAtMs: `${entry.expiresAtMs ?? 0}` });
    if (!isChanged) return { conditions, then: [] };
    if (!bytes) return { conditions, then: [{ delete: key }] };
    const ttlMs = this.#ttlMs === undefined || this.#ttlMs === Infinity ? undefined : `${Math.ceil(this.#ttlMs)}`;
    if (!this.#isSet && entry?.value.equals(bytes)) return { conditions, then: [{ extend: { key, ttlMs } }] };

    /** @type {object[]} */
    const then = [{ put: { key, value: bytes.toString("base64"), ttlMs } }];
    // A put removes the expiry.
    const expiresAtMs = keepsExpiry && this.#expiryOf.entry?.expiresAtMs;
    if (expiresAtMs) then.push({ expireAt: { key, timeMs: `${expiresAtMs}` } });
    return { conditions, then };
  }
}

/** The functions of `update` and of a map's `transact` are synchronous, so at most one runs. */
let isRunning = false;

/** The function could not wait for such a call, and would start it again at each conflict. @param {string} call */
function refuseNested(call) {
  if (!isRunning) return;
  const problem = `${call} cannot be called in the function of an update or transact, not even with outsideTransaction`;
  throw Object.assign(new TypeError(`${problem}: name all keys in one transact, or use tx in client.transact((tx) => ...)`), { code: CODE });
}

/** @template T, R @param {import("./store.cjs").Requests} calls @param {(values: T) => R} change @param {T} values */
function runFunction({ keyQueues }, change, values) {
  isRunning = true;
  try {
    return synchronous(runSynchronous(keyQueues, change, values), "the function of an update or transact");
  } finally {
    isRunning = false;
  }
}

exports.Draft = Draft;
exports.placeOf = placeOf;
exports.refuseNested = refuseNested;
exports.runFunction = runFunction;
