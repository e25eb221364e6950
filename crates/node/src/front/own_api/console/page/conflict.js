// Shows a conflict: the current value of a key beside the one to be written. The last button changes nothing; it is
// highlighted and has the focus.

import { hexDump, isEqual, textOf, visible } from './bytes.js';
import { expiryText } from './cluster-time.js';
import { commonEnds, runsOf } from './diff.js';
import { button, el } from './dom.js';
import { counted, grouped, size } from './format.js';
import { indentedText, isJson } from './json.js';

/** How much of each value is shown: lines in all, and common lines and letters beside a difference. */
const LINES_MAX = 400;
const CONTEXT_LINES = 3;
const CONTEXT_LETTERS = 60;
const MARKED_LETTERS_MAX = 2000;

/**
 * Another client changed, created or deleted the key before this page could write it. `current`: the current entry;
 * `null` if there is none.
 */
export function onPut({ seen, current, mine, isNew, keep, editFurther, overwrite }) {
  const happened = !current
    ? `The key ${seen.expiresAtMs === '0' ? 'was deleted' : 'expired or was deleted'} in the meantime.`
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
  return expiresAtMs === '0' ? 'never expires' : `expires ${expiryText(expiresAtMs)}`;
}

/** Another client changed the key before this page could delete it. */
export function onRemoval({ seen, current, cancel, again }) {
  const [theirLines, seenLines] = compared(current, seen);
  const isAlike = [...theirLines, ...seenLines].every((line) => line.className !== 'differs');
  return el('div', { class: 'conflict' },
    el('h2', { id: 'editor-title' }, 'The key was changed in the meantime.'),
    el('p', { class: 'panel-applied' }, 'The key was not deleted.', isAlike && ' It was written again, with no difference in what is shown here.'),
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
    const first = value.querySelector('mark') ?? value.querySelector('.differs');
    if (first) value.scrollTop += first.getBoundingClientRect().top - value.getBoundingClientRect().top - value.clientHeight / 3;
  }
}

function side(title, content) {
  return el('section', { class: 'side' },
    el('h3', {}, title),
    el('pre', { class: 'value', tabindex: 0, role: 'region', 'aria-label': title }, content));
}

/** Both values as elements, with their differences highlighted. An entry is `null` if there is none. */
function compared(...entries) {
  let lines = entries.map((entry) => (entry ? linesOf(entry, true) : []));
  // Indentation would hide a difference in whitespace.
  if (lines[0].join('\n') === lines[1].join('\n')) lines = entries.map((entry) => linesOf(entry, false));
  const runs = runsOf(...lines);
  return entries.map((entry, side) => (entry ? [...marked(runs, side), ...unread(entry)] : gone()));
}

function linesOf({ value: bytes, collection }, isIndented) {
  if (collection) return [`Redis ${collection.type} of length ${grouped(collection.length)}`, ...collection.lines];
  const text = textOf(bytes);
  if (text === null) return hexDump(bytes, Infinity, 8).split('\n');
  return (isIndented && isJson(text) ? indentedText(text) : text).split('\n');
}

const gap = (text) => el('span', { class: 'faint' }, `… ${text}\n`);

function unread({ value, valueBytes = 0 }) {
  return valueBytes > value.length ? [gap(`${size(valueBytes - value.length)} more, not compared`)] : [];
}

/** The lines of one side. Long runs of common lines are left out. */
function marked(runs, side) {
  const shown = [];
  let left = runs.reduce((sum, { sides }) => sum + sides[side].length, 0);
  for (const { isCommon, sides } of runs) {
    if (shown.length >= LINES_MAX) break;
    const lines = isCommon ? sides[side] : sides[side].slice(0, LINES_MAX - shown.length);
    left -= lines.length;
    if (isCommon) shown.push(...common(lines));
    else shown.push(...lines.map((line, at) => differing(line, sides[1 - side][at] ?? '')));
  }
  return left > 0 ? [...shown, gap(`${counted(left, 'more line', 'more lines')}, not shown`)] : shown;
}

function common(lines) {
  const row = (line) => el('span', { class: 'common' }, `${head(line, 4 * CONTEXT_LETTERS)}\n`);
  const skipped = lines.length - 2 * CONTEXT_LINES;
  if (skipped <= CONTEXT_LINES) return lines.map(row);
  return [...lines.slice(0, CONTEXT_LINES).map(row), gap(`${grouped(skipped)} equal lines`), ...lines.slice(-CONTEXT_LINES).map(row)];
}

/** A line with a mark on the part in which it differs from `other`. */
function differing(line, other) {
  // By code points, so that no mark splits a character.
  const letters = [...line];
  const [first, last] = commonEnds(letters, [...other]);
  const text = (from, to) => letters.slice(from, to).join('');
  const before = first > CONTEXT_LETTERS ? `…${text(first - CONTEXT_LETTERS, first)}` : text(0, first);
  const middle = visible(head(text(first, letters.length - last), MARKED_LETTERS_MAX));
  return el('span', { class: 'differs' },
    before, first + last > 0 && middle ? el('mark', {}, middle) : middle, `${head(text(letters.length - last), CONTEXT_LETTERS)}\n`);
}

const head = (text, count) => (text.length > count ? `${text.slice(0, count)}…` : text);

function gone() {
  return [el('span', { class: 'faint' }, 'no value')];
}
