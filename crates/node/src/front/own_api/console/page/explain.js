// Explains failures to the user: what happened, whether the write was applied, and what to do.

import { el } from './dom.js';
import { grouped } from './format.js';

const AGAIN = 'Try again in a moment.';
const ELSEWHERE = 'Use the console of another server, as linked in the cluster view.';

/** For each code: what happened, and what to do. */
const TEXTS = {
  CODE_UNSPECIFIED: ['The server has an internal error.', 'Check its log, then try again.'],
  INVALID: ['The request is invalid.', 'Correct it as described below.'],
  TOO_LARGE: ['The request or its response is too large.', 'Use a smaller one.'],
  OVERLOADED: ['The server is overloaded.', AGAIN],
  NO_LEADER: ['There is no leader at the moment.', 'An election takes about a second if a majority of the servers is running. Then try again.'],
  NO_QUORUM: ['The server cannot reach enough other servers.', 'The cluster view shows which servers are offline. Try again when they are back.'],
  DEADLINE: ['The request timed out.', AGAIN],
  LEADERSHIP_LOST: ['The leader changed during the request.', AGAIN],
  DISK_FULL: ['The disk of the leader is nearly full.', 'Free disk space there. Reads and deletes still work.'],
  NODE_UNFIT: ['This server has no valid data at the moment.', ELSEWHERE],
  SHUTTING_DOWN: ['This server is shutting down.', ELSEWHERE],
  UNAUTHENTICATED: ['Authentication is required.', 'Sign in.'],
  DENIED: ['You do not have permission to do this.', 'Ask an operator of the cluster, or sign in with another token.'],
  SESSION_UNKNOWN: ['The session of this page has expired.', 'Read the key before you write again.'],
  SEQUENCE_FORGOTTEN: ['The server no longer knows this write.', 'Read the key before you write again.'],
  SEQUENCE_REUSED: ['The server knows a different write by this number.', 'Reload this page.'],
  BEHIND: ['This server lags too far.', ELSEWHERE],
  SCAN_LOST: ['The search was interrupted.', 'Search again.'],
  UNSUPPORTED: ['The server does not support this request.', 'Reload this page: it may be from another version.'],
  LOST: ['The server did not respond.', 'It may be offline. If it does not come back, use the console of another server.'],
  RENEWED: ['The expiry of the key could not be kept.', 'Try again, or choose an expiry.'],
  STOPPED: ['You stopped waiting.', 'Read the key before you write again.'],
};

/** `{ happened, applied, todo }` as sentences. Only writes have `applied`. */
export function explain(failure, isWrite = false) {
  const [happened, todo] = TEXTS[failure.code] ?? TEXTS.CODE_UNSPECIFIED;
  const limit = failure.limit > 0 ? ` The limit is ${grouped(failure.limit)}.` : '';
  let applied = '';
  if (isWrite) {
    applied = failure.maybeApplied
      ? 'The outcome is unknown: the write may have been applied, or may still be.'
      : 'The write was not applied.';
  }
  return { happened: happened + limit, applied, todo };
}

/** A panel with the explanation. `actions` are buttons. */
export function failurePanel(failure, { isWrite = false, actions = [], note = '' } = {}) {
  const { happened, applied, todo } = explain(failure, isWrite);
  const kind = isWrite && failure.maybeApplied ? 'uncertain' : 'failed';
  return el('div', { class: `panel ${kind}`, role: 'alert' },
    el('p', { class: 'panel-title' }, happened),
    applied && el('p', { class: 'panel-applied' }, applied),
    el('p', {}, note || todo),
    el('p', { class: 'panel-reason' }, el('span', { class: 'tag' }, failure.code), ' ', failure.reason),
    actions.length > 0 && el('div', { class: 'buttons' }, actions));
}
