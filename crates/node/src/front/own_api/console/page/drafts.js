// Keeps unsaved text for each key of each map while the page is open.

import { toHex } from './bytes.js';
import { isEnding } from './user.js';

const drafts = new Map();
/** A new key has no name yet. */
const nameOf = ({ map, key }) => `${key ? toHex(key) : 'new'} ${map}`;

/**
 * `{ base, fields, isRejected }`: the entry as it was when editing started, the contents of the fields, and whether the
 * user has preferred another client's change to them.
 */
export const draftOf = (entry) => drafts.get(nameOf(entry)) ?? null;

export const keepDraft = (draft) => drafts.set(nameOf(draft.base), draft);

export const dropDraft = (entry) => drafts.delete(nameOf(entry));

/**
 * Makes the browser ask before the page is closed with unsaved text. `isTyping()`: whether a form with unsaved text is
 * open.
 */
export function guardDrafts(isTyping) {
  addEventListener('beforeunload', (event) => {
    if (!isEnding() && (drafts.size > 0 || isTyping())) event.preventDefault();
  });
}
