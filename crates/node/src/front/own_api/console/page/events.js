// Finds events by comparing consecutive states of the cluster since the page was opened.

import { forwardedScheme } from './call.js';
import { listed, span, uptime } from './format.js';

const EVENTS_MAX = 500;

/** `{ at, kind, text }`, latest last. `kind`: `good`, `done`, `bad`. */
export const events = [];

const listeners = [];

export const onEvent = (listener) => listeners.push(listener);

export function note(kind, text, at = Date.now()) {
  const event = { at, kind, text };
  events.push(event);
  if (events.length > EVENTS_MAX) events.shift();
  listeners.forEach((listener) => listener(event));
}

let before = null;
let silentSince = 0;
/** The last leader, and since when there is none. */
let led = null;
let leaderlessSince = 0;
/** The servers that are offline: `{ since, isDisconnected }`. */
const away = new Map();

/** Processes a new state from watch.js. */
export function see({ phase, since, view }) {
  if (phase === 'silent') {
    if (silentSince === 0 && before) {
      silentSince = since;
      note('bad', forwardedScheme
        ? `This page has lost its connection to server ${before.by}.`
        : `Server ${before.by}, which serves this page, does not respond.`);
    }
    return;
  }
  if (phase !== 'fine') return;
  if (before && view.by !== before.by) note('done', `This page now uses server ${view.by} instead of server ${before.by}.`);
  else if (silentSince > 0) note('good', `Server ${view.by} responds again after ${span(Date.now() - silentSince)}.`);
  silentSince = 0;
  compareLeader(view);
  if (before) {
    compareOwn(view.own, before.own);
    compareMembers(view.members, new Map(before.members.map((member) => [member.id, member])));
  } else {
    view.members.filter((member) => member.isAway).forEach(keepAway);
  }
  before = view;
}

function compareLeader(view) {
  const { leader, term } = view;
  if (leader === null) {
    if (leaderlessSince === 0) {
      leaderlessSince = Date.now();
      note('bad', 'There is no leader.');
    }
    if (before && term > before.term) note('done', `An election started term ${term}.`);
    return;
  }
  if (led?.leader === leader && led.term === term && leaderlessSince === 0) return;
  const votes = view.electedBy.length > 0 ? `, with the votes of ${listed(view.electedBy)}` : '';
  const gap = leaderlessSince > 0 && led ? ` There was no leader for ${span(Date.now() - leaderlessSince)}.` : '';
  const verb = led && led.leader === leader && led.term === term ? 'still leads' : 'leads';
  note('good', `Server ${leader} ${verb} in term ${term}${votes}.${gap}`);
  [led, leaderlessSince] = [{ leader, term }, 0];
}

function compareOwn(own, was) {
  if (!own || !was || own.id !== was.id) return;
  if (own.uptimeMs < was.uptimeMs) note('done', `Server ${own.id} restarted ${uptime(own.uptimeMs)} ago.`);
  if (own.version !== was.version) note('done', `Server ${own.id} runs version ${own.version}.`);
}

function compareMembers(members, earlier) {
  for (const member of members) {
    const was = earlier.get(member.id);
    if (!was) {
      note('good', `Server ${member.id} was added as a ${member.role}.`);
      continue;
    }
    earlier.delete(member.id);
    compareMember(member, was);
  }
  for (const id of earlier.keys()) {
    away.delete(id);
    note('done', `Server ${id} was removed.`);
  }
}

function keepAway({ id, awayMs }) {
  const { since = Date.now() - awayMs, isDisconnected = false } = away.get(id) ?? {};
  away.set(id, { since, isDisconnected: isDisconnected || awayMs > 0 });
}

function compareMember(member, was) {
  const name = `Server ${member.id}`;
  const absence = away.get(member.id);
  if (member.isAway) {
    if (!absence) note('bad', `${name} is offline.`);
    keepAway(member);
  } else if (absence && (absence.isDisconnected || member.log > 0)) {
    // A server that hangs keeps its connections, so only a new connection or a response shows that it is back.
    away.delete(member.id);
    note('good', `${name} is back after ${span(Date.now() - absence.since)}.`);
  }
  if (was.role === 'learner' && member.role === 'voter') note('good', `${name} has caught up and is a voter.`);
  if (member.address !== was.address) note('done', `${name} has the new client address ${member.address}.`);
  // Unknown values cause no events.
  if (!member.notes || !was.notes) return;
  const [now, earlier] = [member, was].map(noteworthy);
  const lacks = (notes) => (entry) => !notes.some((other) => other.is === entry.is);
  for (const entry of now.filter(lacks(earlier))) note(entry.isBad ? 'bad' : 'done', `${name}, ${entry.is}: ${entry.why}.`);
  // The problems of an offline server are unknown, not solved.
  if (member.isAway) return;
  for (const gone of earlier.filter(lacks(now))) note('good', `${name}: no longer “${gone.is}”.`);
}

/** Other events already say that a server is a learner or offline. Only a refusal adds something. */
function noteworthy({ notes, isRefused }) {
  return notes.filter(({ is }) => is !== 'learner' && (is !== 'no connection' || isRefused));
}

let failingSince = 0;

/** Processes the result of the server's linearizable test read. */
export function seeRead({ at, readUs }) {
  if (!readUs && failingSince === 0) {
    failingSince = at;
    note('bad', 'Linearizable reads fail.', at);
  } else if (readUs && failingSince > 0) {
    note('good', `Linearizable reads work again after ${span(at - failingSince)}.`, at);
    failingSince = 0;
  }
}
