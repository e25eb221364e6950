// @ts-check
// Turns the server's description of a Redis collection into text.

import { fromBase64, textOf, toHex } from './bytes.js';
import { size } from './format.js';

/** @typedef {{ beginning?: string, bytes?: string }} Part */

/**
 * `null` if the value is not a collection.
 * @param {{ kind?: string, length?: string, lines?: { parts: Part[] }[], ranges?: object[] }} response
 */
export function collectionOf({ kind, length = '0', lines = [], ranges }) {
  if (!kind) return null;
  const isCut = lines.some(({ parts }) => parts.some((part) => beginningOf(part).length < Number(part.bytes ?? 0)));
  return { type: kind, length: Number(length), lines: lines.map(({ parts }) => parts.map(label).join('')), isCut, ranges };
}

/** @param {Part} part */
const beginningOf = ({ beginning = '' }) => fromBase64(beginning) ?? new Uint8Array();

/**
 * The bytes in one line, as text or else in hex.
 * @param {Part} part
 */
function label(part) {
  const [shown, bytes] = [beginningOf(part), part.bytes ?? '0'];
  const isCut = shown.length < Number(bytes);
  // The cut can split a character.
  const texts = (isCut ? [0, 1, 2, 3] : [0]).map((split) => textOf(shown.subarray(0, shown.length - split)));
  const text = texts.find((one) => one !== null)?.replace(/\r?\n|\r/g, '↵') ?? toHex(shown);
  return isCut ? `${text}… (${size(Number(bytes))})` : text;
}
