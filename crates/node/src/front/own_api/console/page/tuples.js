// @ts-check
// The integer and tuple keys of typed maps (docs/format.md), written as on the command line: `["hall",600]`.

import { decode, textOf, toHex, utf8, visible } from './bytes.js';

/** @typedef {'integer' | 'UUID' | 'date' | 'text'} Kind */

const OFFSET = 10n ** 20n;
const [INTEGER_MIN, INTEGER_MAX] = [-(2n ** 63n), 2n ** 64n - 1n];

/** In this file, a *form* has one character for each stored byte. @param {Uint8Array} bytes */
const formOf = (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join('');
/** @param {string} form */
const bytesOf = (form) => Uint8Array.from(form, (letter) => letter.charCodeAt(0));

/** @param {string} part */
const escaped = (part) => part.replace(/[^"-\xff]/g, (letter) => `!${toHex(bytesOf(letter))}`);

/** @param {string[]} parts */
export const joined = (parts) => bytesOf(parts.map(escaped).join(' '));

/** The forms of a tuple's parts; `null` if no tuple is stored like this. @param {Uint8Array} key */
export function partsOf(key) {
  const stored = formOf(key).split(' ');
  const parts = stored.map((part) => part.replace(/!([0-9a-f]{2})/g, (_, hex) => String.fromCharCode(parseInt(hex, 16))));
  return parts.every((part, at) => escaped(part) === stored[at]) ? parts : null;
}

/** The form of an integer such as `-5`; `null` for other texts, and beyond 64 bits. @param {string} text */
export function integerForm(text) {
  if (!/^-?(0|[1-9]\d{0,19})$/.test(text)) return null;
  const number = BigInt(text);
  if (number < INTEGER_MIN || number > INTEGER_MAX) return null;
  return number < 0n ? `-${OFFSET + number}` : String(number).padStart(20, '0');
}

/** @param {string} part */
function integerOf(part) {
  if (!/^-?\d{20}$/.test(part)) return null;
  const text = String(part.startsWith('-') ? BigInt(part.slice(1)) - OFFSET : BigInt(part));
  return integerForm(text) === part ? text : null;
}

/** A form does not record its type, so this is the most specific one that fits. @param {string} part @returns {Kind} */
export function kindOf(part) {
  if (integerOf(part) !== null) return 'integer';
  if (/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(part)) return 'UUID';
  const isDate = /^\d{4}-\d\d-\d\d$/.test(part) && new Date(part).toJSON()?.startsWith(part);
  return isDate ? 'date' : 'text';
}

/** The stored key for a JSON array; `null` if the text is no tuple. @param {string} text */
export function tupleKey(text) {
  /** @type {(name: string, value: unknown, context?: { source?: string }) => unknown} */
  const exact = (_, value, context) => (typeof value === 'number' ? { digits: context?.source ?? '' } : value);
  let tuple;
  try {
    tuple = JSON.parse(text, exact);
  } catch {
    return null;
  }
  if (!Array.isArray(tuple) || tuple.length === 0) return null;
  const parts = tuple.map((part) => {
    if (typeof part === 'string') return formOf(utf8(part));
    if (typeof part?.digits === 'string') return integerForm(part.digits);
    const bytes = typeof part?.hex === 'string' ? decode(part.hex, 'hex') : null;
    return bytes && formOf(bytes);
  });
  return parts.every((part) => part !== null) ? joined(parts) : null;
}

/**
 * The range of the keys that begin with the parts of a JSON array, or with an integer; none for other texts. The second
 * range has only the longer keys, for a user who may read no more than these.
 * @param {string} text
 */
export function tupleRanges(text) {
  const key = tupleKey(integerForm(text) ? `[${text}]` : text);
  if (!key) return [];
  return ['', ' '].map((separator) => ({ prefix: bytesOf(formOf(key) + separator), end: bytesOf(`${formOf(key)}!`) }));
}

/**
 * A key whose stored form is hard to read, because it has an integer or an escaped byte; `null` for other keys.
 * @param {Uint8Array} key
 */
export function typedLabel(key) {
  const parts = partsOf(key);
  if (!parts) return null;
  if (parts.length === 1) {
    const label = integerOf(parts[0]);
    return label === null ? null : { label, tag: 'integer' };
  }
  if (!parts.some((part) => integerOf(part) !== null || escaped(part) !== part)) return null;
  const labels = parts.map((part) => {
    const text = textOf(bytesOf(part));
    return integerOf(part) ?? JSON.stringify(text ?? { hex: toHex(bytesOf(part)) });
  });
  return { label: visible(`[${labels.join(',')}]`), tag: 'tuple' };
}
