// Lets the user choose a map: one of those that the server lists, or any other by its name.

import { call } from './call.js';
import { byId, el, setAttribute } from './dom.js';
import { Failure } from './failure.js';

/** The maps that have keys which this user may read. */
let listed = [];
let chosen = '';
let loading = null;

/** `choose(name)` is called with the user's choice. The default map has the empty name. */
export function start(choose) {
  byId('map-choice').addEventListener('change', () => choose(byId('map-choice').value));
  byId('map-choice').addEventListener('focus', load);
  byId('map-other').addEventListener('click', () => showField(byId('map-form').hidden));
  byId('map-form').addEventListener('submit', (event) => {
    event.preventDefault();
    choose(byId('map-name').value.trim());
    showField(false);
  });
}

/** Marks this map as the chosen one. */
export function show(name) {
  chosen = name;
  draw();
}

/** Reads the list again. */
export async function load() {
  loading?.abort();
  loading = new AbortController();
  try {
    listed = (await call('Map/Maps', {}, { signal: loading.signal })).maps ?? [];
    draw();
  } catch (failure) {
    // The last list remains, and any map can still be opened by its name.
    if (!(failure instanceof Failure)) throw failure;
  }
}

function showField(isShown) {
  byId('map-form').hidden = !isShown;
  setAttribute(byId('map-other'), 'aria-expanded', String(isShown));
  byId('map-name').value = '';
  byId(isShown ? 'map-name' : 'map-other').focus();
}

function draw() {
  const choice = byId('map-choice');
  const names = [...new Set(['', ...listed, chosen])];
  // Unchanged options are kept, since the user may be choosing among them.
  const isSame = names.length === choice.length && names.every((name, at) => name === choice.options[at].value);
  if (!isSame) choice.replaceChildren(...names.map((name) => el('option', { value: name }, name || '(default)')));
  if (choice.value !== chosen) choice.value = chosen;
}
