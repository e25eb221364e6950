// Keyboard shortcuts, which are inactive while the user is typing.

import { byId, el } from './dom.js';
import * as entryView from './entry-view.js';
import * as keysView from './keys-view.js';
import { current, go } from './route.js';

/** Key, description and action. */
const SHORTCUTS = [
  ['/', 'search keys', () => {
    go(keysView.address());
    byId('prefix').focus();
    byId('prefix').select();
  }],
  ['1', 'show the cluster', () => go('#/cluster')],
  ['2', 'show the keys', () => go(keysView.address())],
  ['3', 'show the events', () => go('#/events')],
  ['n', 'create a key', () => {
    go(keysView.address());
    keysView.create();
  }],
  ['j', 'next key in the list', () => inKeys(() => keysView.step(1))],
  ['k', 'previous key', () => inKeys(() => keysView.step(-1))],
  ['e', 'edit the selected key', () => inKeys(entryView.edit)],
  ['d', 'delete the selected key', () => inKeys(entryView.remove)],
  ['r', 'reload', () => inKeys(keysView.reload)],
  ['t', 'switch the theme', () => byId('theme').click()],
  ['?', 'show this list', () => byId('help').showModal()],
];

const MORE = [
  ['Enter', 'select the focused key'],
  ['← →', 'move the cursor of a graph'],
  ['Ctrl Enter', 'save'],
  ['→ ←', 'open and close a folder'],
  ['Esc', 'stop waiting, or close what has no unsaved text; in the keys, back to the list'],
];

export function start() {
  addEventListener('keydown', (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
    if (!byId('view-sign-in').hidden || isWriting(event.target)) {
      if (event.key === 'Escape') {
        // The default action would clear a search field.
        event.preventDefault();
        event.target.blur();
      }
      return;
    }
    if (event.key === 'Escape') inKeys(keysView.leave);
    const shortcut = SHORTCUTS.find(([key]) => key === event.key);
    if (!shortcut) return;
    event.preventDefault();
    shortcut[2]();
  });
  byId('shortcuts').append(...[...SHORTCUTS, ...MORE].map(([keys, does]) => el('div', {},
    el('dt', {}, keys.split(' ').map((key) => el('kbd', {}, key))), el('dd', {}, does))));
  byId('help-open').addEventListener('click', () => byId('help').showModal());
  byId('help-close').addEventListener('click', () => byId('help').close());
}

function isWriting(element) {
  return element.matches('textarea, select, input:not([type=radio], [type=checkbox])');
}

function inKeys(act) {
  if (current().view === 'keys') act();
}
