// Shows a conflict: the current value of a key beside the one to be written. The last button changes nothing; it is
// highlighted and has the focus.

import { hexDump, isEqual, textOf } from './bytes.js';
import { button, el } from './dom.js';
import { grouped, span } from './format.js';

/** How much of each value is shown. */
const LINES_MAX = 400;
const BYTES_MAX = 4096;

/**
 * Another client changed, created or deleted the key before this page could write it. `current`: the current entry;
 * `null` if there is none.
 */
export function onPut({ seen, current, mine, isNew, keep, editFurther, overwrite }) {
  const happened = !current
    ? 'The key was deleted in the meantime.'
    : isNew ? 'The key exists already.' : 'The key was changed in the meantime.';
  // Only the expiry differs then.
  const isSame = current !== null && isEqual(current.value, mine);
  const applied = isSame
    ? `Your expiry was not set: the key has your value already, and ${expiryOf(current)}.`
    : 'Your value was not written.';
  const [theirLines, myLines] = compared(current, { value: mine });
  const mineSays = isNew ? 'Your value' : `Your value, based on revision ${grouped(seen.revision)}`;
  const theirs = current ? `Current value, revision ${grouped(current.revision)}` : 'Current value';
  return el('div', { class: 'conflict' },
    el('h2', { id: 'editor-title' }, happened),
    el('p', { class: 'panel-applied' }, applied),
    el('div', { class: 'sides' }, side(theirs, theirLines), side(mineSays, myLines)),
    el('div', { class: 'buttons end' },
      button(isSame ? 'Set my expiry' : current ? 'Overwrite with my value' : 'Create it with my value', overwrite, 'danger'),
      button('Edit my value', editFurther),
      button(isSame ? 'Keep the current expiry' : current ? 'Keep the current value' : 'Keep it deleted', keep, 'primary safe')));
}

function expiryOf({ expiresAtMs }) {
  return expiresAtMs === 0 ? 'never expires' : `expires in about ${span(Math.max(0, expiresAtMs - Date.now()))}`;
}

/** Another client changed the key before this page could delete it. */
export function onRemoval({ seen, current, cancel, again }) {
  const [theirLines, seenLines] = compared(current, seen);
  return el('div', { class: 'conflict' },
    el('h2', { id: 'editor-title' }, 'The key was changed in the meantime.'),
    el('p', { class: 'panel-applied' }, 'The key was not deleted.'),
    el('div', { class: 'sides' },
      side(`Current value, revision ${grouped(current.revision)}`, theirLines),
      side(`The value that you saw, revision ${grouped(seen.revision)}`, seenLines)),
    el('div', { class: 'buttons end' },
      button('Delete it anyway …', again, 'danger'),
      button('Keep the key', cancel, 'primary safe')));
}

/** Scrolls both sides to the first difference, once they are shown in `place`. */
export function scrollToDifference(place) {
  for (const value of place.querySelectorAll('.side pre')) {
    const first = value.querySelector('.differs');
    if (first) value.scrollTop += first.getBoundingClientRect().top - value.getBoundingClientRect().top - value.clientHeight / 3;
  }
}

function side(title, content) {
  return el('section', { class: 'side' },
    el('h3', {}, title),
    el('pre', { class: 'value', tabindex: 0, role: 'region', 'aria-label': title }, content));
}

/**
 * Both values as lines, with the part between their common beginning and end highlighted. `null`: they do not differ
 * there.
 */
function compared(theirs, mine) {
  const [a, b] = [theirs, mine].map((entry) => entry && linesOf(entry));
  if (!a || !b) return [a ? marked(a, 0, 0) : gone(), b ? marked(b, 0, 0) : gone()];
  const shorter = Math.min(a.length, b.length);
  let first = 0;
  while (first < shorter && a[first] === b[first]) first += 1;
  let last = 0;
  while (last < shorter - first && a.at(-1 - last) === b.at(-1 - last)) last += 1;
  return [marked(a, first, last), marked(b, first, last)];
}

function linesOf({ value: bytes, collection }) {
  if (collection) return [`Redis ${collection.type} of length ${grouped(collection.length)}`, ...collection.lines];
  const text = textOf(bytes);
  return (text ?? hexDump(bytes, BYTES_MAX, 8)).split('\n');
}

function marked(lines, first, last) {
  const shown = lines.slice(0, LINES_MAX).map((line, at) => {
    const isCommon = at < first || at >= lines.length - last;
    return el('span', { class: isCommon ? 'common' : 'differs' }, `${line}\n`);
  });
  if (lines.length > LINES_MAX) shown.push(el('span', { class: 'faint' }, `… ${grouped(lines.length - LINES_MAX)} more lines`));
  return shown;
}

function gone() {
  return [el('span', { class: 'faint' }, 'no value')];
}
