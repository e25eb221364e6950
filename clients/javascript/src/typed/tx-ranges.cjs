// Lists, counts and deletes ranges as one attempt of a transaction sees them.

"use strict";

const { unlessFailing } = require("../errors.cjs");
const { placeOf } = require("./draft.cjs");
const { contains, isEmpty, keyFrom } = require("./listing.cjs");

/** Pages grow, because each one may have to be checked against all earlier ones. */
const FIRST_PAGE_KEYS = 256;
const PAGE_GROWTH = 4;
/** Each written key that a count asks about takes one of the ranges of a request. With more of them, it lists the keys. */
const COUNTED_WRITES_MAX = 100;
/** One more than a request takes by default. Only the servers know their limit. */
const FIRST_DELETED_KEYS = 10_001;

/** @typedef {import("./attempt.cjs").State} State */
/** @typedef {import("./coding.cjs").Coding<any, any>} Coding */
/** @typedef {import("./listing.cjs").Query} Query */

/**
 * Begins to read a range, and returns the keys there that the function may have created or deleted. Its additions there become sets.
 * @param {State} state
 * @param {import("./listing.cjs").Span} span
 * @returns {Promise<import("./listing.cjs").Written>}
 */
async function enter({ slots, snapshot }, span) {
  snapshot.asked.push(span);
  const written = [];
  for (const slot of slots.values()) {
    const { place, isRead, entry, exists } = slot.draft;
    const isAsStored = isRead && exists === (entry !== undefined);
    if (!isAsStored && place.map === span.map && place.key && contains(span, keyFrom(place.key))) written.push(slot);
  }
  await Promise.all(written.filter(({ isKnown }) => !isKnown).map(async (slot) => {
    slot.isKnown = slot.wasRead = true;
    slot.read(await snapshot.get(slot.draft.place));
  }));
  return new Map(written.map(({ draft }) => [keyFrom(draft.place.key), draft.exists]));
}

/**
 * The keys that the range has at the start, a page at a time. A loop that inserts keys would otherwise never end.
 * @param {State} state
 * @param {Query} query
 * @param {number} pageKeys
 */
async function* pagesOf(state, query, pageKeys) {
  if (query.limit === 0 || isEmpty(query.span)) return;
  const written = await enter(state, query.span);
  const deleted = [...written.values()].filter((exists) => !exists).length;
  for (let rest = /** @type {Query | undefined} */ (query); rest; pageKeys *= PAGE_GROWTH) {
    const listing = await state.snapshot.list(rest, written, Math.min(pageKeys, rest.limit + deleted));
    yield listing.seen;
    rest = listing.rest;
  }
}

/** @param {State} state @param {Query} query */
async function allKeys(state, query) {
  const pages = await Array.fromAsync(pagesOf(state, { ...query, keysOnly: true }, Infinity));
  return pages.flat().map(([key]) => key);
}

/**
 * The keys with their current values, as `tx.get` returns them. Between two items, the function can write.
 * @param {State} state
 * @param {Coding} coding
 * @param {Query} query
 * @returns {AsyncGenerator<[any, any], void, undefined>}
 */
async function* listRange(state, coding, query, pageKeys = FIRST_PAGE_KEYS) {
  for await (const page of pagesOf(state, query, pageKeys)) {
    for (const [name, entry] of page) {
      const stored = Buffer.from(name, "latin1");
      const place = placeOf(query.span.map, stored);
      if (state.slots.get(place.name)?.draft.exists === false) continue;
      const typed = { coding, key: coding.decodeKey({ key: stored }) };
      yield [typed.key, query.keysOnly ? undefined : state.slot(place, typed).getListed(typed, entry)];
    }
  }
}

/** @param {State} state @param {Query} query */
async function countRange(state, query) {
  const { span, limit } = query;
  const written = limit < Infinity || isEmpty(span) ? undefined : [...await enter(state, span)];
  if (!written || written.length > COUNTED_WRITES_MAX) return (await allKeys(state, query)).length;
  const [all, ...stored] = await state.snapshot.count([span, ...written.map(([key]) => ({ ...span, start: key, end: `${key}\0` }))]);
  return written.reduce((count, [, exists], at) => count + Number(exists) - stored[at], all);
}

/** Also deletes keys of another type. @param {State} state @param {Coding} coding @param {Query} query */
async function deleteListed(state, coding, query) {
  state.snapshot.deletesRange = true;
  /** @type {import("../data.cjs").Bytes[]} */
  const keys = [];
  for await (const page of pagesOf(state, { ...query, keysOnly: true }, FIRST_DELETED_KEYS)) {
    for (const [name] of page) keys.push(Buffer.from(name, "latin1"));
    // A range of millions of keys is refused before all of them are listed.
    if (keys.length >= FIRST_DELETED_KEYS) await state.snapshot.checkFits(keys.map((stored) => placeOf(query.span.map, stored)));
  }
  for (const stored of keys) {
    const key = unlessFailing(() => coding.decodeKey({ key: stored })) ?? stored;
    state.slot(placeOf(query.span.map, stored), { coding, key }).delete();
  }
  return keys.length;
}

exports.countRange = countRange;
exports.deleteListed = deleteListed;
exports.listRange = listRange;
