// The current view is stored in the URL fragment, so that it can be bookmarked and shared, and the back button works.

import { fromBase64, toBase64Url } from './bytes.js';
import { visit } from './user.js';

const listeners = [];

/** Replaces history entries of other users, because they contain keys. A new URL belongs to the current user. */
function claim() {
  const { state } = history;
  if (state?.visit === visit) return;
  history.replaceState({ visit }, '', state ? '#/cluster' : location.href);
}
claim();

/** `{ view, map, prefix, encoding, key }` from the URL. The default map has the empty name. */
export function current() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?');
  const asked = new URLSearchParams(query);
  const key = asked.get('key');
  return {
    view: ['keys', 'events'].includes(path) ? path : 'cluster',
    map: asked.get('map') ?? '',
    prefix: asked.get('prefix') ?? '',
    encoding: asked.get('in') === 'hex' ? 'hex' : 'text',
    key: key ? fromBase64(key) : null,
  };
}

/** The URL for the keys with `prefix` in `map`, and one selected key. */
export function toKeys({ map = '', prefix = '', encoding = 'text', key = null }) {
  const query = new URLSearchParams();
  if (map) query.set('map', map);
  if (prefix) query.set('prefix', prefix);
  if (encoding === 'hex') query.set('in', 'hex');
  if (key) query.set('key', toBase64Url(key));
  return query.size > 0 ? `#/keys?${query}` : '#/keys';
}

/** Navigates to a URL. Without `isStep`, it adds no history entry. */
export function go(hash, isStep = true) {
  if (hash === location.hash) return;
  if (isStep) history.pushState({ visit }, '', hash);
  else history.replaceState({ visit }, '', hash);
  tell();
}

/** `listener(route)` is called after each change. */
export const onRoute = (listener) => listeners.push(listener);

export function tell() {
  claim();
  const route = current();
  listeners.forEach((listener) => listener(route));
}

addEventListener('popstate', tell);
