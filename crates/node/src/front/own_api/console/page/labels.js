// @ts-check
// Shows a key in one line. A tag names the notation, unless that is plain text.

import { textOf, toHex, visible } from './bytes.js';
import { el } from './dom.js';
import { typedLabel } from './tuples.js';

/** @typedef {{ label: string, tag: string | null }} Label */

/** The bytes as they are stored. @param {Uint8Array} bytes @returns {Label} */
export function storedLabel(bytes) {
  const text = textOf(bytes);
  return text === null ? { label: toHex(bytes), tag: 'hex' } : { label: visible(text), tag: null };
}

/** @param {Uint8Array} key @returns {Label} */
export const keyLabel = (key) => typedLabel(key) ?? storedLabel(key);

/** The children of an element that shows a label. @param {Label} label */
export const tagged = ({ label, tag }) => [label, tag && el('span', { class: 'tag' }, tag)];
