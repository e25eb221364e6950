// Lists the events since the page was opened, latest first.

import { byId, announce, el, setText } from './dom.js';
import { onEvent } from './events.js';
import { clock, dayAndClock } from './format.js';

const KINDS = { good: 'Good', done: 'Information', bad: 'Problem' };

export function start() {
  const opened = clock(Date.now());
  setText(byId('events-since'), `Since ${opened}, when this page was opened. Times are from this browser, accurate to about a second.`);
  onEvent((event) => {
    byId('no-events').hidden = true;
    byId('all-events').prepend(row(event));
    announce(event.text);
  });
}

/** Shows an event as a row. */
export function row({ at, kind, text }) {
  return el('li', { class: 'event', 'data-kind': kind },
    el('time', { datetime: new Date(at).toISOString(), title: dayAndClock(at) }, clock(at)),
    el('span', { class: 'event-sign', role: 'img', 'aria-label': KINDS[kind] }),
    el('span', {}, text));
}
