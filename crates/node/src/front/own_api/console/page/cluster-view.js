// The cluster view: the leader, the state of each server, and graphs.

import { forwardedScheme } from './call.js';
import { consoleOf } from './cluster.js';
import { button, byId, el, setAttribute, setText, svg } from './dom.js';
import { events, onEvent } from './events.js';
import { row as eventRow } from './events-view.js';
import { failurePanel } from './explain.js';
import { counted, grouped, listed, micros, rate, size, span, uptime } from './format.js';
import { Graph } from './graph.js';
import * as series from './series.js';
import { hasToken } from './user.js';
import { lookNow, onStatus, state } from './watch.js';

const EVENTS_SHOWN = 6;

/** An older count of keys is shown with its age. */
const COUNT_RECENT_MS = 5000;

/** The fields that are shown for a server, in order. `null`: unknown to this server. */
const FACTS = [
  ['Term', (member) => number(member.term)],
  ['Log', (member) => number(member.log)],
  ['Applied', (member) => number(member.applied)],
  ['Lag', (member) => (member.leads && member.log !== null ? '–' : number(member.lag))],
  ['Log p99', (member) => (member.syncUs ? micros(member.syncUs) : member.uptimeMs !== null && '–')],
  ['Memory', (member) => member.memory && size(member.memory)],
  ['Uptime', (member) => member.uptimeMs !== null && uptime(member.uptimeMs)],
  ['Version', (member) => member.version],
  ['Feature level', ({ level, levelUnderstood }) => level && (levelUnderstood > level ? `${level} of ${levelUnderstood}` : String(level))],
];

const number = (value) => (value === null ? null : grouped(value));

const cards = new Map();
const graphs = {
  committed: new Graph({
    title: 'Commits per second', format: rate, least: 10,
    about: 'Log entries of the whole cluster: writes and elections.',
  }),
  latency: new Graph({
    title: 'Read latency', format: micros, least: 2000, failing: true, about: ' ',
  }),
  answered: new Graph({ title: 'Requests per second', format: rate, least: 10, about: ' ' }),
  lag: new Graph({
    title: 'Lag in entries', format: rate, least: 10,
    about: 'Log entries of the leader that the other servers do not have yet.',
  }),
};
let shownMs = 60_000;

export function start() {
  byId('graphs').append(...Object.values(graphs).map((graph) => graph.element));
  for (const choice of byId('span').querySelectorAll('input')) {
    choice.addEventListener('change', () => {
      shownMs = Number(choice.value) * 60_000;
      drawGraphs();
    });
  }
  onStatus(draw);
  onEvent(drawEvents);
}

function draw() {
  const { view, phase } = state;
  drawHeadline();
  setText(byId('summary'), state.summary ? summaryText(state.summary) : '');
  drawRefusal();
  byId('cluster-seen').hidden = !view;
  if (view) {
    drawMap(view);
    drawServers(view);
    drawFigures(view);
    drawGraphs();
  }
  for (const id of ['cluster', 'figures']) byId(id).classList.toggle('stale', phase !== 'fine');
}

/** Summarizes the state of the cluster and its consequences in a sentence. */
export function headline() {
  const { view, phase } = state;
  if (phase === 'denied') return { text: 'You do not have permission to see the cluster', kind: 'bad' };
  if (phase === 'silent' && !view) return { text: 'The server does not respond', kind: 'bad' };
  if (!view) return { text: 'Connecting to the server', kind: 'waiting' };
  if (phase === 'silent') return { text: forwardedScheme ? 'This page reaches no server' : `Server ${view.by} does not respond`, kind: 'bad' };
  if (view.leader === null) return { text: 'There is no leader', kind: 'waiting' };
  return { text: `Server ${view.leader} leads in term ${grouped(view.term)}`, kind: 'good' };
}

function drawHeadline() {
  const { view, phase } = state;
  setText(byId('headline'), headline().text);
  if (!view) {
    setText(byId('subline'), '');
    return;
  }
  const parts = [];
  if (phase === 'silent') parts.push('This is the last known state.');
  else if (view.isForming) parts.push('A new cluster needs all its initial members to run and be connected once.');
  else if (view.leader === null) {
    const voters = counted(view.voters, 'voter', 'voters');
    parts.push(`An election takes about a second if ${view.majority} of ${voters} are running and connected.`);
  } else if (view.electedBy.length > 0) {
    parts.push(`Elected by ${view.electedBy.length === 1 ? 'server' : 'servers'} ${listed(view.electedBy)}.`);
  }
  const away = view.members.filter((member) => member.isAway).map((member) => member.id);
  if (away.length > 0 && phase === 'fine') {
    parts.push(`${away.length === 1 ? 'Server' : 'Servers'} ${listed(away)} ${away.length === 1 ? 'is' : 'are'} offline.`);
  }
  parts.push(`Seen from server ${view.by}.`);
  setText(byId('subline'), parts.join(' '));
}

/** What the cluster stores, in a sentence. */
function summaryText({ cluster, keys, keysAgeMs = 0, bytes = 0, backupEveryMs, backupAgeMs, backupFailure }) {
  const age = Number(keysAgeMs) >= COUNT_RECENT_MS ? ` ${uptime(Number(keysAgeMs))} ago` : '';
  const count = keys === undefined ? 'keys not counted yet' : counted(Number(keys), 'key', 'keys') + age;
  const parts = [`Cluster ${cluster}: ${count}, ${size(Number(bytes))} on disk.`];
  if (backupAgeMs !== undefined) parts.push(`This server's last backup is ${uptime(Number(backupAgeMs))} old.`);
  else if (backupEveryMs) parts.push('This server has no backup yet.');
  if (backupFailure) parts.push(`Its last attempt has failed: ${backupFailure}.`);
  return parts.join(' ');
}

function drawRefusal() {
  const place = byId('cluster-failure');
  const isShown = !state.view && state.failure && state.phase !== 'unauthenticated';
  if (!isShown) place.replaceChildren();
  else if (place.childElementCount === 0) {
    const actions = [button('Try again', lookNow)];
    if (state.phase === 'denied' && !hasToken()) actions.push(button('Use a token', () => byId('sign-in-open').click()));
    place.append(failurePanel(state.failure, { actions }));
  }
}

function drawFigures(view) {
  const { entries } = series.committed.latest();
  const read = series.medianRead();
  const isFailing = series.latency.latest().read === null;
  setText(byId('figure-committed'), typeof entries === 'number' && state.phase === 'fine' ? rate(entries) : '–');
  setText(byId('figure-read'), isFailing ? 'failing' : read === null || state.phase !== 'fine' ? '–' : micros(read));
  setAttribute(byId('figure-read'), 'data-kind', isFailing ? 'bad' : null);
  const here = view.members.filter((member) => member.role === 'voter' && !member.isAway).length;
  setText(byId('figure-voters'), `${state.phase === 'fine' ? here : '?'} of ${view.voters}`);
  setAttribute(byId('figure-voters'), 'data-kind', here < view.voters ? (here < view.majority ? 'bad' : 'warn') : null);
  setText(byId('figure-index'), grouped(view.commit));
}

/** Draws the servers in a circle, with the connections of the leader, or else of the server of this page. */
function drawMap({ members, by, leader }) {
  const radius = members.length > 6 ? 16 : 23;
  const places = new Map(members.map(({ id }, at) => [id, placeOf(at, members.length)]));
  const center = leader ?? by;
  const here = places.get(center);
  const lines = members.filter((member) => member.id !== center && here).map(({ id, isAway }) => {
    const there = places.get(id);
    return svg('line', { class: isAway ? 'link away' : 'link', x1: here.x, y1: here.y, x2: there.x, y2: there.y });
  });
  const nodes = members.flatMap((member) => {
    const { x: cx, y: cy } = places.get(member.id);
    const kind = member.isAway ? 'away' : member.leads ? 'leads' : '';
    return [
      member.isOwn && svg('circle', { class: 'own-ring', cx, cy, r: radius + 5 }),
      svg('circle', { class: `node ${kind}`, cx, cy, r: radius }),
      svg('text', { class: `node-id ${kind}`, x: cx, y: cy + 6, 'text-anchor': 'middle' }, member.id),
    ].filter(Boolean);
  });
  byId('map').replaceChildren(...lines, ...nodes);
  const away = members.filter((member) => member.isAway).map(({ id }) => id);
  const parts = [`Servers ${listed(members.map(({ id }) => id))}`, leader ? `server ${leader} leads` : 'no leader'];
  if (away.length > 0) parts.push(`offline: ${listed(away)}`);
  setAttribute(byId('map'), 'aria-label', parts.join('; '));
}

/** The position of one of `count` servers in the drawing: the first one at the top, the others clockwise. */
function placeOf(at, count) {
  const center = { x: 130, y: 108 };
  if (count === 1) return center;
  const angle = (2 * Math.PI * at) / count - Math.PI / 2;
  // A triangle extends further upwards than downwards.
  const down = count === 3 ? 14 : 0;
  return { x: center.x + 83 * Math.cos(angle), y: center.y + 74 * Math.sin(angle) + down };
}

function drawServers(view) {
  for (const [id, card] of cards) {
    if (view.members.some((member) => member.id === id)) continue;
    card.element.remove();
    cards.delete(id);
  }
  const most = Math.max(1, ...view.members.map((member) => member.log ?? 0));
  view.members.forEach((member, at) => {
    const card = cards.get(member.id) ?? newCard(member.id);
    const there = byId('servers').children[at] ?? null;
    if (there !== card.element) byId('servers').insertBefore(card.element, there);
    drawCard(card, member, view, most);
  });
  drawServersNote(view);
}

/** Explains what the server of this page cannot learn from the others, and links to a server that can. */
function drawServersNote(view) {
  const note = byId('servers-note');
  note.hidden = view.members.every((member) => member.isKnown || member.isAway);
  const leader = view.members.find((member) => member.leads && !member.isOwn);
  const place = leader && consoleOf(leader.address);
  // The link keeps the focus while its target stays the same.
  const says = `${view.by} ${place}`;
  if (note.dataset.says === says) return;
  note.dataset.says = says;
  note.replaceChildren(
    `Server ${view.by} cannot ask the other servers for their state. `,
    place ? el('a', { href: place }, `The console of server ${leader.id}`) : 'The console of the leader', ' shows more.',
  );
}

function newCard(id) {
  const card = {
    badge: el('span', { class: 'badge' }),
    here: el('span', { class: 'tag here' }, 'this server'),
    learner: el('span', { class: 'tag' }),
    address: el('a', { class: 'address' }),
    bar: el('div', { class: 'bar', 'aria-hidden': 'true' }, el('i'), el('i')),
    facts: FACTS.map(([name]) => ({ row: el('div', {}, el('dt', {}, name), el('dd')) })),
    unknown: el('p', { class: 'unknown' }),
    notes: el('ul', { class: 'notes' }),
  };
  const title = el('h3', { id: `server-${id}` }, `Server ${id}`);
  card.list = el('dl', {}, card.facts.map(({ row }) => row));
  card.element = el('li', { class: 'server card', 'aria-labelledby': `server-${id}` },
    el('div', { class: 'server-head' }, title, card.badge),
    el('div', { class: 'server-where' }, card.address, card.here, card.learner),
    card.notes, card.bar, card.list, card.unknown);
  cards.set(id, card);
  return card;
}

function drawCard(card, member, view, most) {
  const [is, kind] = stateOf(member);
  setText(card.badge, is);
  card.badge.dataset.kind = kind;
  card.element.dataset.kind = kind;
  card.element.classList.toggle('own', member.isOwn);
  card.here.hidden = !member.isOwn;
  setText(card.learner, member.role);
  card.learner.hidden = member.role === 'voter';
  setText(card.address, member.address || 'address unknown');
  setAttribute(card.address, 'href', member.isOwn ? null : consoleOf(member.address));
  card.bar.hidden = member.log === null;
  if (member.log !== null) {
    const [applied, held] = card.bar.children;
    applied.style.width = `${(100 * (member.applied ?? member.log)) / most}%`;
    held.style.width = `${(100 * member.log) / most}%`;
  }
  card.facts.forEach(({ row }, at) => {
    const value = FACTS[at][1](member);
    row.hidden = !value;
    if (value) setText(row.lastChild, value);
  });
  card.list.hidden = FACTS.every((_, at) => card.facts[at].row.hidden);
  card.unknown.hidden = member.isKnown;
  setText(card.unknown, member.isAway ? '' : 'Connected.');
  const notes = (member.notes ?? []).filter((entry) => entry.is !== 'learner').map((entry) => `${entry.is}: ${entry.why}`);
  if (member.isAway) {
    notes.unshift(member.awayMs > 0 ? `no connection for ${span(member.awayMs)}` : 'does not respond to the leader');
  }
  if (card.notes.childElementCount !== notes.length) card.notes.replaceChildren(...notes.map(() => el('li')));
  notes.forEach((text, at) => setText(card.notes.children[at], text));
}

/** A word for the state of a server, and its severity. */
function stateOf(member) {
  if (member.isAway) return ['offline', 'bad'];
  if (state.phase === 'silent') return member.isOwn && !forwardedScheme ? ['no response', 'bad'] : ['unknown', 'warn'];
  const wrong = member.notes?.find((entry) => entry.isBad);
  if (wrong) return [wrong.is, 'bad'];
  if (member.leads) return ['leader', 'leader'];
  if (member.state) return [member.state, member.state === 'follower' ? 'fine' : 'warn'];
  return [member.role === 'learner' ? 'learner' : 'follower', 'fine'];
}

function drawGraphs() {
  if (byId('view-cluster').hidden || !state.view) return;
  const to = Date.now();
  const from = to - shownMs;
  const marks = series.leaders.slice(1).map(({ at, leader }) => ({ at, label: `${leader} leads` }));
  const draw = (graph, numbers, lines) => graph.draw(numbers.since(from), { from, to, lines, marks });
  const { by } = state.view;
  draw(graphs.committed, series.committed, [{ key: 'entries', label: '' }]);
  draw(graphs.latency, series.latency, [{ key: 'read', label: '' }]);
  draw(graphs.answered, series.answered, [{ key: 'writes', label: 'writes' }, { key: 'reads', label: 'reads' }]);
  const ids = [...new Set(series.lag.since(from).flatMap(({ values }) => Object.keys(values)))].sort((a, b) => a - b);
  draw(graphs.lag, series.lag, ids.map((key) => ({ key, label: `server ${key}` })));
  graphs.latency.describe(`One linearizable read per second, measured by server ${by}.`);
  graphs.answered.describe(`By server ${by} only.`);
}

function drawEvents() {
  const latest = events.slice(-EVENTS_SHOWN).reverse();
  byId('latest-events').replaceChildren(...latest.map(eventRow));
}
