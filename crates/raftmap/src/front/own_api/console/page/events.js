// Finds events by comparing consecutive states of the cluster since the page was opened.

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
/** Since when each server has been unreachable. */
const away = new Map();

/** Processes a new state from watch.js. */
export function see({ phase, since, view }) {
  if (phase === 'silent') {
    if (silentSince === 0 && before) {
      silentSince = since;
      note('bad', `Server ${before.by}, which serves this page, does not respond.`);
    }
    return;
  }
  if (phase !== 'fine') return;
  if (silentSince > 0) {
    note('good', `Server ${view.by} responds again after ${span(Date.now() - silentSince)}.`);
    silentSince = 0;
  }
  compareLeader(view);
  if (before) {
    compareOwn(view.own, before.own);
    compareMembers(view.members, new Map(before.members.map((member) => [member.id, member])));
  } else {
    view.members.filter((member) => member.isAway).forEach((member) => away.set(member.id, Date.now() - member.awayMs));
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

function compareMember(member, was) {
  const name = `Server ${member.id}`;
  if (member.isAway && !was.isAway) {
    away.set(member.id, Date.now() - member.awayMs);
    note('bad', `${name} is offline.`);
  } else if (was.isAway && !member.isAway) {
    const since = away.get(member.id);
    away.delete(member.id);
    note('good', since ? `${name} is back after ${span(Date.now() - since)}.` : `${name} is back.`);
  }
  if (was.role === 'learner' && member.role === 'voter') note('good', `${name} has caught up and is a voter.`);
  if (member.address !== was.address) note('done', `${name} has the new client address ${member.address}.`);
  // Unknown values cause no events.
  if (!member.notes || !was.notes) return;
  const [is, did] = [member.notes, was.notes].map((notes) => notes.map((entry) => entry.is));
  for (const entry of member.notes.filter((entry) => entry.is !== 'learner' && !did.includes(entry.is))) {
    note(entry.isBad ? 'bad' : 'done', `${name}, ${entry.is}: ${entry.why}.`);
  }
  for (const gone of did.filter((entry) => entry !== 'learner' && !is.includes(entry))) {
    note('good', `${name}: no longer “${gone}”.`);
  }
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
