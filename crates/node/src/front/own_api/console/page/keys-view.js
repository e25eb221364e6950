// The key browser: a map, a search by prefix, a tree of folders, and the selected key.

import { decode, isEqual, toHex, typedText, utf8 } from './bytes.js';
import { POLL_MS, nextChange, pause } from './changes.js';
import { button, byId, setAttribute, setText } from './dom.js';
import * as editor from './editor.js';
import * as entryView from './entry-view.js';
import { failurePanel } from './explain.js';
import { Failure } from './failure.js';
import { MALFORMED } from './fields.js';
import { counted } from './format.js';
import { KeyList } from './key-list.js';
import { KeyTree, isFolder } from './key-tree.js';
import { isEtcd, isWritable, scanner } from './map.js';
import * as mapChooser from './map-chooser.js';
import { current, go, onRoute, toKeys } from './route.js';
import { tupleRanges } from './tuples.js';

/** Delay after typing before the search starts. */
const TYPING_MS = 180;
/** Minimum time between refreshes, however much is written. */
const REFRESH_MS = 1000;

/** The search and its results. `reads` aborts running reads for `tree`; `chosen` is the key in the URL. */
const shown = { map: '', prefix: '', encoding: 'text', tree: null, reads: null, chosen: null };
/** Aborts the running search. Earlier results remain usable until it has finished. */
let search = null;
/** Aborts the wait for the next refresh. */
let waiting = null;
let typing = 0;
let list = null;

export function start() {
  list = new KeyList(byId('keys'), { choose, more });
  byId('search').addEventListener('submit', (event) => {
    event.preventDefault();
    typed();
  });
  byId('prefix').addEventListener('input', () => {
    clearTimeout(typing);
    typing = setTimeout(typed, TYPING_MS);
  });
  byId('prefix').addEventListener('blur', () => typing && typed());
  byId('prefix').addEventListener('keydown', (event) => {
    if (event.key !== 'ArrowDown') return;
    event.preventDefault();
    list.focus();
  });
  byId('prefix-encoding').addEventListener('change', respell);
  byId('stale').addEventListener('change', reload);
  byId('new-key').addEventListener('click', create);
  mapChooser.start((map) => go(toKeys({ ...shown, map, key: null })));
  entryView.start({ isStale, changed, leave });
  onRoute(follow);
}

/** Refreshes the results. */
export function reload() {
  load();
  mapChooser.load();
  if (shown.chosen) entryView.show(shown.map, shown.chosen);
}

/** Creates a new key, which starts with the current prefix. */
export function create() {
  if (!isWritable(shown.map)) return;
  const prefix = decode(shown.prefix, shown.encoding);
  editor.create(shown.map, prefix ?? new Uint8Array(), shown.tree?.root.prefix, changed);
}

/** The URL of the last search. */
export const address = () => tab().getAttribute('href');

const tab = () => byId('tabs').querySelector('[data-view=keys]');

export const isStale = () => byId('stale').checked;

function follow({ view, map, key, ...asked }) {
  if (view !== 'keys') return;
  // The field has one line, and would remove line breaks.
  const isTyped = asked.encoding === 'hex' || !/[\r\n]/.test(asked.prefix);
  const { prefix, encoding } = isTyped ? asked : { prefix: toHex(utf8(asked.prefix)), encoding: 'hex' };
  const isOther = prefix !== shown.prefix || encoding !== shown.encoding;
  const isOtherMap = map !== shown.map;
  if (isOtherMap || !(search || shown.tree)) mapChooser.load();
  Object.assign(shown, { map, prefix, encoding });
  mapChooser.show(map);
  byId('new-key').disabled = !isWritable(map);
  // Unlike those of another prefix, the keys of another map must not stay in the list while it loads.
  if (isOtherMap) replace(null, null);
  if (document.activeElement !== byId('prefix')) byId('prefix').value = prefix;
  byId('prefix-encoding').value = encoding;
  const isSame = key && shown.chosen ? isEqual(key, shown.chosen) : key === shown.chosen;
  shown.chosen = key;
  byId('browser').classList.toggle('has-entry', key !== null);
  tab().href = toKeys({ map, prefix, encoding, key });
  if (isOther || isOtherMap || !(search || shown.tree)) load({ isOther: true });
  else if (key && !isSame) reveal(key);
  if (isOtherMap || !isSame || !key) entryView.show(map, key);
  draw();
}

/** Opens the folders that contain a key which was not selected in the list. */
async function reveal(key) {
  const { tree, reads } = shown;
  if (tree) await attempt(reads.signal, () => tree.reveal(key));
  if (tree === shown.tree) draw();
}

function typed() {
  clearTimeout(typing);
  typing = 0;
  const [prefix, encoding] = [byId('prefix').value, byId('prefix-encoding').value];
  complain(faultOf({ prefix, encoding }));
  const wanted = toKeys({ map: shown.map, prefix, encoding, key: shown.chosen });
  // The user may have left the view meanwhile.
  if (current().view === 'keys') go(wanted, false);
  else tab().href = wanted;
}

/** Converts the prefix to the other encoding, if possible. */
function respell() {
  const encoding = byId('prefix-encoding').value;
  const bytes = decode(byId('prefix').value, shown.encoding);
  const text = bytes && (encoding === 'hex' ? toHex(bytes) : typedText(bytes));
  if (text === null) {
    byId('prefix-encoding').value = shown.encoding;
    complain(MALFORMED[bytes ? 'text' : shown.encoding]);
    return;
  }
  byId('prefix').value = text;
  typed();
}

const faultOf = ({ prefix, encoding }) => (decode(prefix, encoding) ? '' : MALFORMED[encoding]);

/** Shows an error message for the prefix; empty if it is valid. */
function complain(text) {
  setText(byId('prefix-error'), text);
  setAttribute(byId('prefix'), 'aria-invalid', text !== '');
}

/**
 * `isOther`: the map or the prefix has changed. Otherwise, the same folders stay open. `isQuiet`: the user has not asked
 * for this, so only its result shows.
 */
async function load({ isOther = false, isQuiet = false } = {}) {
  search?.abort();
  waiting?.abort();
  search = null;
  const prefix = decode(shown.prefix, shown.encoding);
  if (!isQuiet) {
    byId('keys-failure').replaceChildren();
    complain(faultOf(shown));
  }
  if (!prefix) {
    byId('keys').removeAttribute('aria-busy');
    replace(null, null);
    return;
  }
  const reads = new AbortController();
  const { signal } = reads;
  search = reads;
  const scan = scanner(shown.map, { isStale: isStale(), signal });
  let tree = new KeyTree({ prefix }, scan);
  if (!isQuiet) byId('keys').setAttribute('aria-busy', 'true');
  const failure = await attempt(signal, async () => {
    const range = await meantRange(tree);
    if (range) tree = new KeyTree(range, scan);
    if (isOther || !shown.tree) await tree.load(tree.root);
    else await catchUp(tree, shown.tree);
    if (shown.chosen && !isQuiet) await tree.reveal(shown.chosen);
  });
  if (signal.aborted) return;
  search = null;
  byId('keys').removeAttribute('aria-busy');
  if (!failure) byId('keys-failure').replaceChildren();
  if (!failure || isOther) replace(tree, reads);
  else {
    // The previous state is still valid, and is continued here.
    if (shown.tree) shown.tree.scan = tree.scan;
    draw();
  }
  if (!failure?.isLasting) refresh(failure ? null : tree);
}

/**
 * The range for a search such as `["hall",600]` or `7`: the keys of a typed map, unless a key begins with this very
 * text. `null` for other searches.
 */
async function meantRange({ root, scan }) {
  const ranges = shown.encoding === 'text' ? tupleRanges(shown.prefix) : [];
  if (ranges.length === 0) return null;
  let readable = null;
  for (const range of [root, ...ranges]) {
    // A user may be allowed to read only some of them.
    const page = await scan({ from: range.prefix, end: range.end, limit: 1 })
      .catch((failure) => (failure.code === 'DENIED' ? null : Promise.reject(failure)));
    if (page?.entries.length > 0) return range;
    if (page) readable ??= range;
  }
  return readable;
}

/** Brings a tree to the state of the visible one, which may change meanwhile. */
async function catchUp(tree, before) {
  for (let changes = -1; changes !== before.changes;) {
    ({ changes } = before);
    await tree.follow(before);
  }
}

function replace(tree, reads) {
  shown.reads?.abort();
  Object.assign(shown, { tree, reads });
  draw();
}

/** Reads the keys again once they may have changed. `tree`: the result of the last read; `null` if that has failed. */
async function refresh(tree) {
  waiting = new AbortController();
  const { signal } = waiting;
  const earliest = performance.now() + REFRESH_MS;
  // An empty result of a search for a tuple depends on several ranges.
  const isWatched = tree && !isStale() && !isEtcd(shown.map) && (tree.root.children.length > 0 || tupleRanges(shown.prefix).length === 0);
  if (isWatched) await nextChange({ map: shown.map, start: tree.root.prefix, end: tree.root.end, revision: tree.scan.since(), signal });
  await pause(isWatched ? earliest - performance.now() : POLL_MS);
  if (!signal.aborted) await load({ isQuiet: true });
}

/** Reads keys for the list. Shows and returns the failure, if any. */
async function attempt(signal, read) {
  try {
    await read();
    return null;
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    if (!signal.aborted) refuse(failure);
    return failure;
  }
}

function refuse(failure) {
  // The same panel is kept, since the user may be clicking on it.
  if (byId('keys-failure').querySelector('.tag')?.textContent === failure.code) return;
  const actions = [button('Try again', () => load())];
  if (!isStale() && !failure.isLasting) actions.push(button('Read only from this server', readHere));
  const note = failure.code === 'DENIED' ? 'If you have access to some keys only, choose their map and search for their prefix.' : '';
  byId('keys-failure').replaceChildren(failurePanel(failure, { actions, note }));
}

function readHere() {
  byId('stale').checked = true;
  reload();
}

function draw() {
  const { tree, chosen } = shown;
  const isChosen = (row) => Boolean(row.entry && chosen && isEqual(row.bytes, chosen));
  list.show(tree?.root.children.length > 0 ? tree.rows() : [], isChosen);
  setText(byId('keys-count'), summary());
}

function summary() {
  const { tree, prefix } = shown;
  if (!tree) return '';
  const { children, from } = tree.root;
  if (children.length === 0) return from ? '' : prefix ? 'No key has this prefix.' : 'The map is empty.';
  const folders = children.filter(isFolder).length;
  const parts = [
    folders > 0 && counted(folders, 'folder', 'folders'),
    children.length > folders && counted(children.length - folders, 'key', 'keys'),
  ];
  return `${parts.filter(Boolean).join(', ')}${from ? ', more as you scroll' : ''}`;
}

/** Reads more when the end of a folder's known children becomes visible. */
async function more(folder) {
  const { tree, reads } = shown;
  if (folder.isLoading || !tree) return;
  folder.failure = null;
  await attempt(reads.signal, () => tree.load(folder));
  if (tree === shown.tree) draw();
}

/** Moves between rows, wherever the focus is. */
export function step(by) {
  if (document.activeElement === byId('keys')) list.mean(list.at + by);
  else list.focus();
}

function choose({ folder, bytes }) {
  if (folder) {
    toggle(folder);
    return;
  }
  go(toKeys({ ...shown, key: bytes }));
  // On narrow screens, the list is hidden while a key is shown.
  if (!byId('keys').checkVisibility()) byId('entry').focus();
}

async function toggle(folder) {
  const { tree, reads } = shown;
  if (folder.isOpen) tree.close(folder);
  else {
    const opened = attempt(reads.signal, () => tree.open(folder));
    draw();
    await opened;
  }
  if (tree === shown.tree) draw();
}

/** Returns to the list, to the selected row. */
export function leave() {
  const { chosen } = shown;
  go(toKeys({ ...shown, key: null }));
  if (!chosen) return;
  const at = list.rows.findIndex((row) => row.entry && isEqual(row.bytes, chosen));
  list.focus(at < 0 ? undefined : at);
}

/** A key was written or deleted on this page. */
async function changed({ map, key, isRemoved }) {
  const isHere = current().view === 'keys' && map === shown.map && shown.chosen && isEqual(shown.chosen, key);
  if (isRemoved) go(toKeys({ ...shown, map, key: null }), false);
  else if (isHere) entryView.show(map, key);
  else go(toKeys({ ...shown, map, key }));
  // A map exists from its first key to its last.
  mapChooser.load();
  await load();
  if (document.activeElement === document.body) list.focus();
}
