// Keeps what an update's type does not know: a merge of three JSON values. All clients are tested with `tests/typed/kept-fields.json`.
//
// `stored` was read. `before` is what the type made of it, and `after` is the result of the function. So a field that only `stored` has is
// unknown to the type, and a part that is the same in `before` and `after` keeps its stored form.
//
// For example, `stored` is {"n":1,"price":2.50,"x":0}, `before` is {"n":1,"price":2.5}, and `after` is {"n":2,"price":2.5}. The merge is
// {"n":2,"price":2.50,"x":0}.

"use strict";

const { unlessFailing } = require("../errors.cjs");
const { readTree, textOf } = require("./json-tree.cjs");

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** @typedef {import("./json-tree.cjs").Tree} Tree */
/**
 * @typedef {object} Rules
 * @property {(path: string) => boolean} keeps Whether to keep an unknown field of an object that has changed.
 * @property {boolean} [isReordered] Whether the type may have reordered arrays, as a set does.
 */

/** @param {string} path @param {string} name */
const fieldPath = (path, name) => (/^\w+$/.test(name) ? `${path}.${name}` : `${path}[${JSON.stringify(name)}]`);

/** @param {string} path */
function refusal(path) {
  const advice = "add the field to the type, or replace the whole value with set, or with tx.replace in a transaction";
  return new TypeError(`${path} is unknown to this map's type, and the change of its array would lose it: ${advice}`);
}

/** The path of the first unknown field. @param {Tree} stored @param {Tree | undefined} before @param {string} path @returns {string | undefined} */
function unknownIn(stored, before, path) {
  if (stored instanceof Map && (before instanceof Map || before === undefined)) {
    for (const [name, value] of stored) {
      const found = before?.has(name) ? unknownIn(value, before.get(name), fieldPath(path, name)) : fieldPath(path, name);
      if (found) return found;
    }
  } else if (Array.isArray(stored) && (Array.isArray(before) || before === undefined)) {
    // If the type has dropped items, it is not known which.
    const known = before?.length === stored.length ? before : [];
    for (const [at, item] of stored.entries()) {
      const found = unknownIn(item, known[at], `${path}[${at}]`);
      if (found) return found;
    }
  }
  return undefined;
}

/** @param {Tree} stored @param {Tree} before @param {Tree} after @param {string} path @param {Rules} rules @returns {Tree} */
function merge(stored, before, after, path, rules) {
  if (textOf(before) === textOf(after)) return stored;
  if (Array.isArray(stored) && Array.isArray(before) && Array.isArray(after)) return mergeArrays(stored, before, after, path, rules);
  if (!(stored instanceof Map && before instanceof Map && after instanceof Map)) return after;
  const merged = new Map(after);
  for (const [name, value] of stored) {
    const [old, changed] = [before.get(name), after.get(name)];
    if (old !== undefined && changed !== undefined) merged.set(name, merge(value, old, changed, fieldPath(path, name), rules));
    else if (old === undefined && changed === undefined && rules.keeps(fieldPath(path, name))) merged.set(name, value);
  }
  return merged;
}

/**
 * Items have no names, so only an unchanged one can be recognized.
 * @param {Tree[]} stored
 * @param {Tree[]} before
 * @param {Tree[]} after
 * @param {string} path
 * @param {Rules} rules
 */
function mergeArrays(stored, before, after, path, rules) {
  if (stored.length !== before.length || rules.isReordered) {
    const unknown = unknownIn(stored, before, path);
    if (!unknown) return after;
    if (stored.length !== before.length) throw refusal(unknown);
  }
  /** The positions of equal items in `before`, and how many of them `after` has. @type {Map<string, { positions: number[], used: number }>} */
  const groups = new Map();
  before.forEach((item, at) => groups.getOrInsert(textOf(item, "fields"), { positions: [], used: 0 }).positions.push(at));
  const origins = after.map((item) => {
    const group = groups.get(textOf(item, "fields"));
    return group?.positions[group.used++];
  });

  const hasNewItems = origins.includes(undefined);
  for (const { positions, used } of groups.values()) {
    if (used >= positions.length) continue;
    const isAmbiguous = used > 0 && new Set(positions.map((at) => textOf(stored[at], "fields"))).size > 1;
    const unknown = (hasNewItems || isAmbiguous) && positions.map((at) => unknownIn(stored[at], before[at], `${path}[${at}]`)).find(Boolean);
    if (unknown) throw refusal(unknown);
  }

  const matched = new Set(origins);
  return after.map((item, at) => {
    const origin = origins[at];
    if (origin !== undefined) return stored[origin];
    // An item that was changed in its place has no unknown fields, but its other parts keep their form.
    return at < before.length && !matched.has(at) ? merge(stored[at], before[at], item, `${path}[${at}]`, rules) : item;
  });
}

/**
 * Adds the fields that only `after` has: the defaults within those parts that have kept their stored form.
 * @param {Tree} merged
 * @param {Tree} after
 * @returns {Tree}
 */
function completed(merged, after) {
  if (Array.isArray(merged)) return Array.isArray(after) && after.length === merged.length ? merged.map((item, at) => completed(item, after[at])) : merged;
  if (!(after instanceof Map)) return merged;
  if (!(merged instanceof Map)) return after;
  const complete = new Map(merged);
  for (const [name, value] of after) complete.set(name, completed(merged.get(name) ?? value, value));
  return complete;
}

/**
 * The bytes to write. Throws if that would lose an unknown field.
 * @param {{ stored: Bytes, before: Bytes, after: Bytes }} values
 * @param {(bytes: Bytes) => Bytes | undefined} recode decodes a value and encodes it again
 * @returns {Bytes}
 */
function keepFields(values, recode) {
  if (values.before.equals(values.stored)) return values.after;
  const [stored, before, after] = [values.stored, values.before, values.after].map(readTree);
  if (stored === undefined || before === undefined || after === undefined) return values.after;

  const merged = (/** @type {Rules} */ rules) => merge(stored, before, after, "value", rules);
  const bytesOf = (/** @type {Tree} */ tree) => Buffer.from(textOf(tree));
  const expected = textOf(after, "fields and items");
  const readsBack = (/** @type {Bytes} */ bytes) => {
    const recoded = recode(bytes);
    const tree = recoded && readTree(recoded);
    return tree !== undefined && textOf(tree, "fields and items") === expected;
  };

  /** @type {string[]} */
  const unknown = [];
  const whole = merged({ keeps: (path) => unknown.push(path) > 0 });
  const complete = bytesOf(completed(whole, after));
  if (whole === stored && complete.toString() === textOf(stored)) return values.stored;
  if (complete.toString() === textOf(after)) return values.after;
  // If not even the result reads back as itself, this test tells nothing.
  if (readsBack(complete) || !readsBack(values.after)) return complete;
  // A field that seems to be missing may be stored under an alias.
  if (readsBack(bytesOf(whole))) return bytesOf(whole);

  // The type does know one of the fields, perhaps as an alias, or it has reordered an array.
  for (const isReordered of [false, true]) {
    const kept = new Set();
    const attempt = () => bytesOf(merged({ keeps: (path) => kept.has(path), isReordered }));
    if (!readsBack(attempt())) continue;
    for (const path of unknown) {
      kept.add(path);
      if (!readsBack(attempt())) kept.delete(path);
    }
    return attempt();
  }
  const lost = unknownIn(stored, before, "value");
  if (lost) throw refusal(lost);
  return values.after;
}

/** The path of a field that an update would keep. @param {Bytes} stored @param {Bytes} before @param {(bytes: Bytes) => Bytes | undefined} recode */
function unknownField(stored, before, recode) {
  if (stored.equals(before)) return undefined;
  const [kept, known] = [unlessFailing(() => keepFields({ stored, before, after: before }, recode)) ?? stored, before].map(readTree);
  return kept && known && unknownIn(kept, known, "value");
}

exports.keepFields = keepFields;
exports.unknownField = unknownField;
