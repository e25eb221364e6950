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
  return kind ? { type: kind, length: Number(length), lines: lines.map(({ parts }) => parts.map(label).join('')), ranges } : null;
}

/**
 * The bytes in one line, as text or else in hex.
 * @param {Part} part
 */
function label({ beginning = '', bytes = '0' }) {
  const shown = fromBase64(beginning) ?? new Uint8Array();
  const isCut = shown.length < Number(bytes);
  // The cut can split a character.
  const texts = (isCut ? [0, 1, 2, 3] : [0]).map((split) => textOf(shown.subarray(0, shown.length - split)));
  const text = texts.find((one) => one !== null)?.replace(/\r?\n|\r/g, '↵') ?? toHex(shown);
  return isCut ? `${text}… (${size(Number(bytes))})` : text;
}
