// One key in one attempt of a transaction: its draft, and the objects that the function has read from it and set to it.
//
// The draft always has the bytes of the last set. Only the object that a read of the key has returned can change them. The rules are in "What
// is stored" of docs/client-reference.md.
//
// For example, a holds {"n":1,"x":0}, and the type knows only n. The function reads a, sets b to that object, and then sets its n to 2. The
// commit writes {"n":2,"x":0} to a, which owns the object, and {"n":1,"x":0} to b: the object has brought its unknown field along.

"use strict";

const { unlessFailing } = require("../errors.cjs");
const { Draft } = require("./draft.cjs");
const { hasNamesOf } = require("./json-tree.cjs");

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** A key as one typed map sees it. @typedef {{ coding: import("./coding.cjs").Coding<any, any>, key: unknown }} Typed */
/** A value that a read has returned. @typedef {Typed & { opened: import("./coding.cjs").Opened<any>, home: Content }} View */
/** A value at the time of its set. @typedef {Typed & { value: unknown, bytes: Bytes, fingerprint: string | undefined }} Given */
/**
 * What a key holds besides its bytes. A move takes it to another key.
 * @typedef {object} Content
 * @property {View} [view] The value whose changes in place are written here.
 * @property {Given} [given] The last set, unless it was one of that value.
 * @property {Typed} [returnedAs] The type as which a read has returned the value.
 * @property {boolean} [wasCarried] Whether a set has taken its unknown fields elsewhere.
 * @property {Typed} [newAs] The type of the set that has created it without any unknown fields to keep.
 */

/** Whether the value was changed since its set. @param {Given} given */
const hasChanged = ({ coding, value, fingerprint }) => coding.fingerprint(value) !== fingerprint;

/** What the slots of one attempt share. */
class Objects {
  /** The objects that reads have returned. @type {Map<unknown, View>} */
  read = new Map();
  /** The last set of each object. @type {Map<unknown, Given>} */
  given = new Map();
}

class Slot {
  #objects;
  /** @type {Content} */
  #content = {};
  /** Values that the function got through maps of other types. @type {View[]} */
  #earlierViews = [];
  /** What the function has read and deleted. @type {{ content: Content, bytes: Bytes }[]} */
  #removed = [];
  /** Whether the function knows the value, because it has read or written the key. */
  isKnown = false;
  /** Whether the function has asked for the stored value, even if a conflict came first. */
  wasRead = false;
  /** Whether a range has read the key. The condition on that range covers it. */
  isListed = false;
  /** The read in progress, with the steps that wait for it. @type {Promise<unknown> | undefined} */
  pending;

  /** @param {import("./draft.cjs").Place} place @param {Typed} typed @param {Objects} objects */
  constructor(place, { coding, key }, objects) {
    this.draft = new Draft(place);
    this.describe = () => coding.describe([key]);
    this.#objects = objects;
  }

  /** Whether the function is known to change the key. If its read has failed, no later step has run. */
  get isWritten() {
    return this.draft.isChanged && (this.draft.isRead || !this.wasRead);
  }

  /** The values that are gone with this key, and whose objects were set nowhere. @returns {import("./moves.cjs").Stored[]} */
  get removed() {
    if (this.draft.bytes) return [];
    return this.#removed.flatMap(({ content: { returnedAs, wasCarried }, bytes }) => (returnedAs && !wasCarried ? [{ ...returnedAs, bytes }] : []));
  }

  /** The value of a new key, unless it was read from another one. @returns {import("./moves.cjs").Stored[]} */
  get inserted() {
    const [{ newAs }, { bytes }] = [this.#content, this.draft];
    return newAs && bytes ? [{ ...newAs, bytes }] : [];
  }

  /** Takes what is stored. An earlier addition becomes a set. @param {import("../data.cjs").Entry | undefined} entry */
  read(entry) {
    const { addition } = this.draft.read(entry);
    if (addition !== undefined) this.#setSum(addition);
  }

  /** Like `get`, with the entry from a range. @param {Typed} typed @param {import("../data.cjs").Entry | undefined} entry */
  getListed(typed, entry) {
    if (!this.isKnown) {
      this.isKnown = this.isListed = true;
      this.read(entry);
    }
    return this.get(typed);
  }

  /** Returns the same object each time. @param {Typed} typed */
  get(typed) {
    const [content, { coding, key }] = [this.#content, typed];
    this.#leaveUnless(typed);
    if (!content.view && this.draft.bytes) {
      const opened = coding.open(key, this.draft.bytes);
      content.view = { coding, key, opened, home: content };
      content.returnedAs = typed;
      if (typeof opened.value === "object" && opened.value) this.#objects.read.set(opened.value, content.view);
    }
    return content.view?.opened.value;
  }

  /** @param {Given} given @param {number | undefined} ttlMs */
  set(given, ttlMs) {
    const [content, { coding, key }] = [this.#content, given];
    const read = this.#objects.read.get(given.value);
    // A narrower type is there to leave fields out, so it gets no unknown ones either.
    const origin = read && (read.coding.isLike(coding) || hasNamesOf(given.bytes, read.opened.before)) ? read : undefined;
    const opened = origin?.opened ?? (content.view?.coding.isLike(coding) ? content.view.opened : this.#open(given));
    const bytes = opened ? coding.merge(key, opened, given.bytes, origin?.coding) : given.bytes;
    if (origin && origin !== content.view) origin.home.wasCarried = true;
    content.newAs = origin || (this.draft.bytes && !content.newAs) ? undefined : { coding: (read ?? given).coding, key };
    // A key that the function has not looked at is replaced, with its expiry.
    this.#write(given, bytes, ttlMs ?? (this.draft.isRead || this.draft.bytes ? undefined : Infinity));
  }

  /** @param {Given} given @param {number | undefined} ttlMs */
  replace(given, ttlMs) {
    this.#content.newAs = undefined;
    this.#write(given, given.bytes, ttlMs ?? Infinity);
  }

  /** @param {bigint} amount */
  add(amount) {
    if (this.isKnown) this.#setSum(amount);
    else this.draft.addition = (this.draft.addition ?? 0n) + amount;
  }

  delete() {
    if (this.draft.bytes) this.#removed.push({ content: this.#content, bytes: this.draft.bytes });
    this.draft.delete();
    this.#hold({});
  }

  /** Deletes the key, and returns the step that gives its content to another one. @param {Typed} target @returns {(slot: Slot) => void} */
  take(target) {
    this.#leaveUnless(target);
    const [content, moved] = [this.#content, this.draft.take()];
    this.#content = {};
    if (content.view) Object.assign(content.view, target);
    return (slot) => {
      slot.draft.receive(moved);
      slot.#hold(content);
    };
  }

  /** Puts into the draft what the function has changed in place. */
  finish() {
    this.#keepChanges();
    const changed = this.#earlierViews.find(({ coding, opened }) => coding.hasChanged(opened));
    if (changed) throw new TypeError(`the value of ${this.describe()} was changed in place after a map of another type had read it: use tx.set`);
    if (this.#hasLateChange()) {
      const advice = "set the object again after the change, or change a copy";
      throw new TypeError(`the function changed an object after setting it to ${this.describe()}, and the change would be lost: ${advice}`);
    }
  }

  /** @param {Given} given @param {Bytes} bytes @param {number | undefined} ttlMs */
  #write(given, bytes, ttlMs) {
    const [content, { view }, { value }] = [this.#content, this.#content, given];
    this.isKnown = true;
    this.draft.set(bytes, ttlMs);
    // The changes so far of the object that the key had were meant for this key. Later ones are meant for its new key, as after a swap.
    const elsewhere = view && this.#objects.given.get(view.opened.value);
    if (elsewhere && hasChanged(elsewhere)) this.#objects.given.delete(elsewhere.value);
    if (view?.opened.value === value && view?.coding.isLike(given.coding)) {
      this.#objects.given.delete(value);
      view.opened = { value, stored: bytes, before: given.bytes };
      content.given = undefined;
    } else {
      [content.view, content.given] = [undefined, given];
      this.#objects.given.set(value, given);
    }
  }

  /** Adds as the servers do. @param {bigint} amount */
  #setSum(amount) {
    const digits = this.draft.bytes?.toString() ?? "0";
    const sum = /^-?\d+$/.test(digits) ? BigInt(digits) + amount : undefined;
    if (sum === undefined || sum !== BigInt.asIntN(64, sum)) {
      throw new TypeError(`cannot add to ${this.describe()}: its value and the sum must be whole numbers of 64 bits`);
    }
    this.draft.set(Buffer.from(`${sum}`));
    this.#hold({});
  }

  /** @param {Content} content */
  #hold(content) {
    this.isKnown = true;
    this.#content.view = undefined;
    this.#content = content;
  }

  /** Whether the object of the last set was changed since, and belongs to no key. */
  #hasLateChange() {
    const { given } = this.#content;
    if (!given || this.#objects.given.get(given.value) !== given) return false;
    const read = this.#objects.read.get(given.value);
    return !(read && read.home.view === read) && hasChanged(given);
  }

  /** A value passes from one type to another as bytes. @param {Typed} typed */
  #leaveUnless({ coding }) {
    const { view } = this.#content;
    if (!view || view.coding.isLike(coding)) return;
    this.#keepChanges();
    this.#earlierViews.push(view);
    this.#content.view = undefined;
  }

  #keepChanges() {
    const { view } = this.#content;
    if (!view?.coding.hasChanged(view.opened)) return;
    const { coding, key, opened } = view;
    const before = coding.encodeValue(key, opened.value);
    view.opened = { value: opened.value, stored: coding.merge(key, opened, before), before };
    this.draft.set(view.opened.stored);
  }

  /** A value of another type can only be replaced. @param {Typed} typed */
  #open({ coding, key }) {
    const { bytes } = this.draft;
    return bytes && unlessFailing(() => coding.open(key, bytes));
  }
}

exports.Objects = Objects;
exports.Slot = Slot;
