// Shows a key: its value as text, JSON, items, hex or base64, its revision and expiry, and the available actions.

import { encode, hexDump, isEqual, textOf, toBase64 } from './bytes.js';
import { pause } from './changes.js';
import { expiryDate, expiryText, syncClusterTime } from './cluster-time.js';
import { button, byId, el, setText, toast } from './dom.js';
import * as editor from './editor.js';
import { explain, failurePanel } from './explain.js';
import { Failure } from './failure.js';
import { counted, grouped, size } from './format.js';
import { indented, isJson } from './json.js';
import { keyLabel, storedLabel, tagged } from './labels.js';
import { described, get, isEtcd, isWritable, itemsOf, preview, probe } from './map.js';
import { typedLabel } from './tuples.js';

const FORMS = { items: 'Items', text: 'Text', json: 'JSON', hex: 'Hex', base64: 'Base64' };
/** How much of a value is shown at first. */
const SHOWN_BYTES = 64 << 10;
/** JSON with more parts is not colored, since each colored part needs an element. */
const COLOURED_PARTS_MAX = 20_000;
/** How often the page asks whether the shown key has changed. */
const FOLLOW_MS = 1000;

const WHOLE_TIMEOUT_MS = 60_000;

/** Longer keys are shown in a smaller font. */
const LONG_KEY = 80;

/** Narrow screens have room for half a line of hex. */
const narrow = matchMedia('(max-width: 720px)');

let { isStale, changed, leave } = {};
let shown = null;
let loading = null;
/** The last selected format, if this value supports it. */
let formChosen = null;
/** How much of the shown key's value the user wants to see. */
let countChosen = SHOWN_BYTES;
/** The shown items of a collection, once they are loaded. */
let items = null;

/** `isStale()`: whether to use stale reads. `changed({ map, key, isRemoved })` and `leave()` are callbacks. */
export function start(options) {
  ({ isStale, changed, leave } = options);
  setInterval(drawExpiry, 1000);
  narrow.addEventListener('change', () => shown && draw(shown));
}

/** Shows a key of a map, or none. */
export async function show(map, key) {
  loading?.abort();
  if (!key) {
    shown = null;
    byId('entry').replaceChildren(el('p', { class: 'empty' }, 'Select a key to see its value.'));
    return;
  }
  loading = new AbortController();
  const { signal } = loading;
  if (shown?.map !== map || !isEqual(shown.key, key)) {
    [shown, countChosen] = [null, SHOWN_BYTES];
    byId('entry').replaceChildren(back(), title(key), el('p', { class: 'note' }, 'Loading'));
  }
  // A watch would not do: it covers neither the map etcd nor stale reads.
  for (let seen; !signal.aborted; await pause(FOLLOW_MS)) {
    try {
      seen = await update(map, key, seen, signal);
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      if (signal.aborted) return;
      seen = undefined;
      drawFailure(map, key, failure);
      if (failure.isLasting) return;
    }
  }
}

/** Draws the key if it is no longer as `seen`, and returns its state. `seen` is `undefined` at first. */
async function update(map, key, seen, signal) {
  const options = { isStale: isStale(), signal };
  const stateOf = (entry) => entry && `${entry.revision} ${entry.expiresAtMs}`;
  if (shown && shown.expiresAtMs !== '0') syncClusterTime();
  if (seen !== undefined && stateOf(await probe(map, key, options)) === seen) return seen;
  const entry = await preview(map, key, options);
  if (signal.aborted) return seen;
  byId('entry-outdated')?.remove();
  // Unchanged elements are kept, since the user may be clicking on them.
  if (entry && shown?.revision === entry.revision && byId('value')) {
    shown.expiresAtMs = entry.expiresAtMs;
    drawExpiry();
  } else {
    shown = entry;
    if (entry) draw(entry);
    else drawAbsent(map, key);
  }
  return stateOf(entry);
}

/** A value stays in sight during an election, for example, but not if the user may no longer read it. */
function drawFailure(map, key, failure) {
  if (!shown || failure.isLasting) {
    shown = null;
    if (byId('entry').querySelector('.panel .tag')?.textContent === failure.code) return;
    const again = button('Try again', () => show(map, key));
    byId('entry').replaceChildren(back(), title(key), failurePanel(failure, { actions: [again] }));
    return;
  }
  if (!byId('entry-outdated')) byId('entry').querySelector('.entry-key').after(el('p', { id: 'entry-outdated', class: 'field-error', role: 'status' }));
  setText(byId('entry-outdated'), `This may be outdated. ${explain(failure).happened}`);
}

/** Why the value of an entry cannot be edited here, if so. */
function whyFixed({ map, collection, isTooLarge, hasElements }) {
  if (!isWritable(map)) return 'Use an etcd client to change this key.';
  if (hasElements || collection) return 'Use a Redis client to change its items.';
  return isTooLarge ? 'This value is too large to be edited here.' : null;
}

/** Opens the editor for the current key. */
export function edit() {
  if (!shown) return;
  const why = whyFixed(shown);
  if (why) toast(why);
  else editor.edit(shown, changed);
}

/** Asks for confirmation and deletes the current key. */
export function remove() {
  if (shown && isWritable(shown.map)) editor.remove(shown, changed);
}

function back() {
  return button('← All keys', () => leave(), 'quiet back');
}

function title(key) {
  const named = keyLabel(key);
  return el('h2', { class: named.label.length > LONG_KEY ? 'entry-key long' : 'entry-key' }, tagged(named));
}

function drawAbsent(map, key) {
  byId('entry').replaceChildren(back(), title(key),
    el('p', { class: 'note' }, isStale() ? 'This server does not have this key.' : 'This key does not exist.'),
    el('div', { class: 'buttons' }, isWritable(map) && button('Create it', () => editor.createKey(map, key, changed))));
}

function draw(entry) {
  const [collection, why] = [entry.collection, whyFixed(entry)];
  // A cut value can end within a character.
  const end = isWhole(entry) ? entry.value.length : entry.value.findLastIndex((byte) => byte >> 6 !== 2);
  const text = textOf(entry.value.subarray(0, end));
  const forms = collection ? ['items'] : ['hex', 'base64'];
  if (text !== null) forms.unshift('text');
  if (text !== null && isWhole(entry) && isJson(text)) forms.unshift('json');
  const form = forms.includes(formChosen) ? formChosen : forms[0];
  const facts = el('dl', { class: 'entry-facts' },
    entry.map ? fact('Map', entry.map) : null,
    fact('Revision', grouped(entry.revision)),
    collection ? fact('Length', grouped(collection.length)) : fact('Size', size(entry.valueBytes)),
    fact('Content', collection ? `Redis ${collection.type}` : text === null ? 'binary' : forms[0] === 'json' ? 'JSON' : 'text'),
    fact('Expires', '', 'entry-expiry'),
    typedLabel(entry.key) && fact('Stored key', tagged(storedLabel(entry.key)), 'entry-stored'));
  const actions = el('div', { class: 'buttons' },
    !why && button('Edit', edit, 'primary'),
    isWritable(entry.map) && button('Change expiry', () => editor.expire(shown, changed)),
    (collection || isWhole(entry)) && button('Copy', () => copy(entry)),
    button('Reload', () => show(entry.map, entry.key)),
    isWritable(entry.map) && button('Delete', remove, 'danger'));
  const place = byId('entry');
  const focused = place.contains(document.activeElement) ? document.activeElement.textContent : null;
  const scrolled = place.querySelector('pre')?.scrollTop ?? 0;
  place.replaceChildren(back(), title(entry.key), facts, actions, chooser(forms, form), el('div', { id: 'value' }));
  if (why) actions.after(el('p', { class: 'note' }, why));
  // Restores the focus on the same button.
  if (focused) [...place.querySelectorAll('button')].find((one) => one.textContent === focused)?.focus();
  drawValue(entry, form, scrolled);
  drawExpiry();
}

function isWhole({ value, valueBytes }) {
  return value.length === valueBytes;
}

/** Reads and shows all of a value of which only the beginning is known. */
async function drawWhole(entry) {
  try {
    const read = await get(entry.map, entry.key, { isStale: isStale(), signal: loading.signal, timeoutMs: WHOLE_TIMEOUT_MS });
    const whole = await described(read, loading.signal);
    if (!whole || shown?.revision !== whole.revision) return;
    shown = { ...shown, ...whole };
    draw(shown);
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    toast(`The value was not loaded: ${failure.reason}.`);
  }
}

function fact(name, value, id = null) {
  return el('div', {}, el('dt', {}, name), el('dd', { id }, value));
}

function chooser(forms, form) {
  return el('fieldset', { class: 'segments' }, el('legend', { class: 'unseen' }, 'Show the value as'),
    forms.map((name) => el('label', {},
      el('input', { type: 'radio', name: 'form', value: name, checked: name === form, change: () => choose(name) }),
      el('span', {}, FORMS[name]))));
}

function choose(form) {
  formChosen = form;
  drawValue(shown, form);
}

async function drawItems(entry, scrolled = 0) {
  items = null;
  const place = el('div', {}, el('p', { class: 'note' }, 'Loading'));
  byId('value').replaceChildren(place);
  try {
    const { length, ranges } = entry.collection;
    if (ranges && length > 0 && entry.hasElements === false) {
      place.replaceChildren(el('p', { class: 'field-error' },
        'This key has lost its items: its header was written without them. Delete it, or import it from an earlier export.'));
      return;
    }
    const read = await itemsOf(entry, { isStale: isStale() });
    if (!place.isConnected) return;
    items = read;
    const { lines } = items;
    const text = length === 0 ? el('span', { class: 'faint' }, 'empty') : lines.join('\n');
    place.replaceChildren(el('pre', { class: 'value', tabindex: 0, role: 'region', 'aria-label': 'Value as Items' }, text));
    place.firstChild.scrollTop = scrolled;
    if (lines.length < length) place.append(el('p', { class: 'note' }, `${grouped(lines.length)} of ${grouped(length)}. A Redis client can read all.`));
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    place.replaceChildren(failurePanel(failure, { actions: [button('Try again', () => drawItems(entry))] }));
  }
}

function drawValue(entry, form, scrolled = 0) {
  if (form === 'items') {
    drawItems(entry, scrolled);
    return;
  }
  const { value } = entry;
  const count = isWhole(entry) ? countChosen : SHOWN_BYTES;
  const isCut = value.length > count;
  const kind = form === 'hex' ? 'value rows' : 'value';
  const pre = el('pre', { class: kind, tabindex: 0, role: 'region', 'aria-label': `Value as ${FORMS[form]}` });
  const bytes = isCut ? value.subarray(0, count) : value;
  if (value.length === 0) pre.append(el('span', { class: 'faint' }, 'empty'));
  else if (form === 'hex') pre.append(hexDump(bytes, count, narrow.matches ? 8 : 16));
  else if (form === 'base64') pre.append(toBase64(bytes));
  else if (form === 'json' && !isCut) pre.append(...coloured(textOf(value)));
  else pre.append(new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes, { stream: isCut }));
  const showAll = () => {
    countChosen = Infinity;
    drawValue(entry, form);
  };
  const more = isCut && el('p', { class: 'note' }, `The first ${size(count)} of ${size(entry.valueBytes)}. `,
    isWhole(entry) ? button('Show all', showAll) : button('Load all', () => drawWhole(entry)));
  byId('value').replaceChildren(pre, ...(more ? [more] : []));
  pre.scrollTop = scrolled;
}

function coloured(json) {
  const parts = indented(json);
  if (parts.length > COLOURED_PARTS_MAX) return [parts.map(({ text }) => text).join('')];
  return parts.map(({ kind, text }) => (kind === 'mark' ? text : el('span', { class: `json-${kind}` }, text)));
}

function drawExpiry() {
  const place = byId('entry-expiry');
  if (!place || !shown) return;
  setText(place, isEtcd(shown.map) ? 'unknown: an etcd client shows its lease' : expiryText(shown.expiresAtMs));
  place.title = shown.expiresAtMs === '0' ? '' : expiryDate(shown.expiresAtMs);
}

async function copy({ value }) {
  const form = byId('entry').querySelector('input[name=form]:checked').value;
  if (form === 'items' && !items) {
    toast('Nothing was copied: the items are not loaded.');
    return;
  }
  // JSON is copied as it is stored, without the indentation of this page.
  const [text, message] = form === 'items'
    ? [items.lines.join('\n'), copiedItems(items)]
    : [encode(value, form), `Copied the value as ${FORMS[form]}.`];
  try {
    await navigator.clipboard.writeText(text);
    toast(message);
  } catch {
    toast('The browser does not allow this page to copy.');
  }
}

function copiedItems({ lines, length, isCut }) {
  const which = lines.length < length ? `only the first ${grouped(lines.length)} of ${grouped(length)} items` : counted(length, 'item', 'items');
  const rest = isCut || lines.length < length ? ' A Redis client can read all.' : '';
  return `Copied ${which}, as shown.${isCut ? ' Long items are cut.' : ''}${rest}`;
}
