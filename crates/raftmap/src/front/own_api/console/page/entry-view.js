// Shows a key: its value as text, JSON, items, hex or base64, its revision and expiry, and the available actions.

import { encode, hexDump, isEqual, keyLabel, textOf, toBase64 } from './bytes.js';
import { button, byId, el, setText, toast } from './dom.js';
import * as editor from './editor.js';
import { failurePanel } from './explain.js';
import { Failure } from './failure.js';
import { dayAndClock, grouped, size, span } from './format.js';
import { indented, indentedText, isJson } from './json.js';
import { described, get, isWritable, itemsOf, preview } from './map.js';

const FORMS = { items: 'Items', text: 'Text', json: 'JSON', hex: 'Hex', base64: 'Base64' };
/** How much of a value is shown at first. */
const SHOWN_BYTES = 64 << 10;
/** Longer JSON is not colored, since each colored part needs an element. */
const COLOURED_BYTES = 128 << 10;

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
    shown = null;
    byId('entry').replaceChildren(back(), title(key), el('p', { class: 'note' }, 'Loading'));
  }
  try {
    const entry = await preview(map, key, { isStale: isStale(), signal });
    if (signal.aborted) return;
    const isDrawn = entry && shown?.revision === entry.revision && byId('value');
    shown = entry;
    // Unchanged elements are kept, since the user may be clicking on them.
    if (isDrawn) drawExpiry();
    else if (entry) draw(entry);
    else drawAbsent(map, key);
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    if (signal.aborted) return;
    const again = button('Try again', () => show(map, key));
    byId('entry').replaceChildren(back(), title(key), failurePanel(failure, { actions: [again] }));
  }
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
  const { label, isText } = keyLabel(key);
  return el('h2', { class: label.length > LONG_KEY ? 'entry-key long' : 'entry-key' }, label, !isText && el('span', { class: 'tag' }, 'hex'));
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
    fact('Expires', '', 'entry-expiry'));
  const actions = el('div', { class: 'buttons' },
    !why && button('Edit', edit, 'primary'),
    isWritable(entry.map) && button('Change expiry', () => editor.expire(shown, changed)),
    (collection || isWhole(entry)) && button('Copy', () => copy(entry)),
    button('Reload', () => show(entry.map, entry.key)),
    isWritable(entry.map) && button('Delete', remove, 'danger'));
  const place = byId('entry');
  const focused = place.contains(document.activeElement) ? document.activeElement.textContent : null;
  place.replaceChildren(back(), title(entry.key), facts, actions, chooser(forms, form), el('div', { id: 'value' }));
  if (why) actions.after(el('p', { class: 'note' }, why));
  // Restores the focus on the same button.
  if (focused) [...place.querySelectorAll('button')].find((one) => one.textContent === focused)?.focus();
  drawValue(entry, form);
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

async function drawItems(entry) {
  const place = el('div', {}, el('p', { class: 'note' }, 'Loading'));
  byId('value').replaceChildren(place);
  try {
    const { length, ranges } = entry.collection;
    if (ranges && length > 0 && entry.hasElements === false) {
      place.replaceChildren(el('p', { class: 'field-error' },
        'This key has lost its items: its header was written without them. Delete it, or import it from an earlier export.'));
      return;
    }
    const lines = await itemsOf(entry, { isStale: isStale() });
    const text = length === 0 ? el('span', { class: 'faint' }, 'empty') : lines.join('\n');
    place.replaceChildren(el('pre', { class: 'value', tabindex: 0, role: 'region', 'aria-label': 'Value as Items' }, text));
    if (lines.length < length) place.append(el('p', { class: 'note' }, `${grouped(lines.length)} of ${grouped(length)}. A Redis client can read all.`));
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    place.replaceChildren(failurePanel(failure, { actions: [button('Try again', () => drawItems(entry))] }));
  }
}

function drawValue(entry, form, count = SHOWN_BYTES) {
  if (form === 'items') {
    drawItems(entry);
    return;
  }
  const { value } = entry;
  const isCut = value.length > count;
  const kind = form === 'hex' ? 'value rows' : 'value';
  const pre = el('pre', { class: kind, tabindex: 0, role: 'region', 'aria-label': `Value as ${FORMS[form]}` });
  const bytes = isCut ? value.subarray(0, count) : value;
  if (value.length === 0) pre.append(el('span', { class: 'faint' }, 'empty'));
  else if (form === 'hex') pre.append(hexDump(bytes, count, narrow.matches ? 8 : 16));
  else if (form === 'base64') pre.append(toBase64(bytes));
  else if (form === 'json' && !isCut && value.length > COLOURED_BYTES) pre.append(indentedText(textOf(value)));
  else if (form === 'json' && !isCut) pre.append(...indented(textOf(value)).map(part));
  else pre.append(new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes, { stream: isCut }));
  const more = isCut && el('p', { class: 'note' }, `The first ${size(count)} of ${size(entry.valueBytes)}. `,
    isWhole(entry) ? button('Show all', () => drawValue(entry, form, Infinity)) : button('Load all', () => drawWhole(entry)));
  byId('value').replaceChildren(pre, ...(more ? [more] : []));
}

function part({ kind, text }) {
  return kind === 'mark' ? text : el('span', { class: `json-${kind}` }, text);
}

/** Keys expire by cluster time, which is close to that of the clocks. */
function drawExpiry() {
  const place = byId('entry-expiry');
  if (!place || !shown) return;
  if (shown.expiresAtMs === 0) {
    setText(place, 'never');
    return;
  }
  const left = shown.expiresAtMs - Date.now();
  setText(place, left > 0 ? `in about ${span(left)}` : 'now');
  place.title = dayAndClock(shown.expiresAtMs);
}

async function copy({ value }) {
  const form = byId('entry').querySelector('input[name=form]:checked').value;
  const items = byId('value').querySelector('pre')?.textContent ?? '';
  const written = form === 'items' ? items : form === 'json' ? indentedText(textOf(value)) : encode(value, form);
  try {
    await navigator.clipboard.writeText(written);
    toast(`Copied the value as ${FORMS[form]}.`);
  } catch {
    toast('The browser does not allow this page to copy.');
  }
}
