// @ts-check
// Finds writes that programs probably cannot read: one wrong key or value fails every typed loop over its map. A map
// does not record its types, so this compares with what is stored, and the user decides.

import { endOfPrefix, isEqual, startsWith, textOf } from './bytes.js';
import { Failure } from './failure.js';
import { listed } from './format.js';
import { jsonOf } from './json.js';
import { keyLabel } from './labels.js';
import { preview, scanner } from './map.js';
import { integerForm, joined, kindOf, partsOf, tupleKey } from './tuples.js';

/**
 * `key`: the key that was probably meant.
 * @typedef {{ title: string, text: string, key?: Uint8Array | null }} Doubt
 * @typedef {import('./tuples.js').Kind} Kind
 */

const KEYS_COMPARED = 20;
const VALUES_COMPARED = 5;
/** Fewer keys of text alone can have the same number of words by chance. */
const TEXT_TUPLES_LEAST = 3;
const SLASH = 47;

/**
 * Compares a write with the value that it replaces, or a new key with its neighbors.
 * @param {{ map: string, revision: string, value: Uint8Array, listed?: Uint8Array }} base
 * @param {{ key: Uint8Array, value: Uint8Array }} write
 * @param {AbortSignal} signal
 * @returns {Promise<Doubt[]>}
 */
export async function doubtsOf(base, { key, value }, signal) {
  if (base.revision !== '0') return valueDoubts(value, [base.value], 'The stored value is');
  const keys = await neighbors(base.map, key, base.listed, signal);
  const read = keys.slice(0, VALUES_COMPARED).map((other) => preview(base.map, other, { isStale: true, signal }).catch(unread));
  const values = (await Promise.all(read)).flatMap((entry) => (entry && !entry.isTooLarge ? [entry.value] : []));
  return [...keyDoubts(key, keys), ...valueDoubts(value, values, 'Other values of this map are')];
}

/** A user may be allowed to write a key, but not to read its neighbors. @param {unknown} failure */
function unread(failure) {
  if (!(failure instanceof Failure)) throw failure;
  return null;
}

/**
 * The first keys of the key's folder; else of the map; else of the search, for a user who may read only a part.
 * @param {string} map @param {Uint8Array} key @param {Uint8Array | undefined} searched @param {AbortSignal} signal
 * @returns {Promise<Uint8Array[]>}
 */
async function neighbors(map, key, searched, signal) {
  const folder = key.subarray(0, key.lastIndexOf(SLASH) + 1);
  const prefixes = [...(folder.length > 0 ? [folder] : []), new Uint8Array()];
  if (searched?.length && startsWith(key, searched)) prefixes.push(searched);
  // Stale reads need no majority, so the question does not wait for an election.
  const scan = scanner(map, { isStale: true, signal });
  for (const from of prefixes) {
    const page = await scan({ from, end: endOfPrefix(from), limit: KEYS_COMPARED }).catch(unread);
    if (page?.entries.length) return page.entries.map((/** @type {{ key: Uint8Array }} */ entry) => entry.key);
  }
  return [];
}

/** @param {Uint8Array} value @param {Uint8Array[]} others @param {string} subject @returns {Doubt[]} */
function valueDoubts(value, others, subject) {
  const kinds = others.map((other) => jsonOf(other).kind);
  if (kinds.length === 0 || kinds.includes(null)) return [];
  const { kind, error } = jsonOf(value);
  if (kind === null) return [{ title: 'Your value is not valid JSON.', text: `${subject} JSON. ${error}.` }];
  // An optional value can be null.
  const [usual, ...more] = new Set(kinds.filter((other) => other !== 'null'));
  if (!usual || more.length > 0 || kind === usual || kind === 'null') return [];
  return [{ title: `Your value is a JSON ${kind}.`, text: `${subject} of the JSON type ${usual}.` }];
}

/** @param {Uint8Array} key @param {Uint8Array[]} others @returns {Doubt[]} */
function keyDoubts(key, others) {
  const asTuple = (/** @type {Uint8Array} */ bytes) => tupleKey(textOf(bytes) ?? '');
  const meant = asTuple(key);
  if (meant && !others.some(asTuple)) {
    return [{ title: 'Your key would be stored as text.', text: 'Typed maps store a tuple in another form.', key: meant }];
  }
  const kinds = commonKinds(others);
  if (!kinds || fits(key, kinds)) return [];
  const words = partsOf(key) ?? [];
  const repaired = joined(words.map((word, at) => {
    if (kinds[at] === 'integer') return integerForm(word) ?? word;
    return kinds[at] === 'UUID' ? word.toLowerCase() : word;
  }));
  const form = kinds.length > 1 ? `tuples of ${listed(kinds)}` : `${kinds[0]}s`;
  const digits = kinds.includes('integer') ? ' An integer is stored as 20 digits.' : '';
  return [{
    title: 'Your key differs in form from the others.',
    text: `Other keys of this map are ${form}, such as ${keyLabel(others[0]).label}.${digits}`,
    key: !isEqual(repaired, key) && fits(repaired, kinds) ? repaired : null,
  }];
}

/** The kind of each part, if all keys look like those of one typed map. @param {Uint8Array[]} keys */
function commonKinds(keys) {
  const all = keys.map((key) => partsOf(key)?.map(kindOf) ?? []);
  if (all.length === 0 || all.some((kinds) => kinds.length !== all[0].length)) return null;
  const kinds = all[0].map((kind, at) => (all.every((other) => other[at] === kind) ? kind : 'text'));
  const isTyped = kinds.some((kind) => kind !== 'text') || (kinds.length > 1 && keys.length >= TEXT_TUPLES_LEAST);
  return isTyped ? kinds : null;
}

/** @param {Uint8Array} key @param {Kind[]} kinds */
function fits(key, kinds) {
  const parts = partsOf(key);
  return parts?.length === kinds.length && parts.every((part, at) => kinds[at] === 'text' || kindOf(part) === kinds[at]);
}
