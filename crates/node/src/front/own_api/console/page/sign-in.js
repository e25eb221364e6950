// Asks for a token, if the server requires one. A client certificate, or no authentication at all, may suffice instead.

import { call, onUnauthenticated } from './call.js';
import { byId, setText } from './dom.js';
import { explain } from './explain.js';
import { Failure } from './failure.js';
import * as user from './user.js';
import { lookNow, onStatus, state } from './watch.js';

/** Whether the user has opened the form. */
let isAskedFor = false;
let listener = () => {};

/** `shown(isShown)` is called when the form is shown or hidden. */
export function start(shown) {
  listener = shown;
  byId('sign-in').addEventListener('submit', submit);
  byId('sign-in-open').addEventListener('click', () => ask(true));
  byId('sign-in-cancel').addEventListener('click', () => ask(false));
  byId('sign-out').addEventListener('click', () => user.change(''));
  if (user.isAfterEnd) setText(byId('sign-in-error'), 'Your token is no longer valid.');
  onUnauthenticated(() => state.phase !== 'unauthenticated' && lookNow());
  onStatus(draw);
  draw();
}

/** Shows or hides the form, and clears it. */
function ask(isAsked) {
  isAskedFor = isAsked;
  byId('token').value = '';
  setText(byId('sign-in-error'), '');
  draw();
}

/** Tests the token, and reloads the page as its user. */
async function submit(event) {
  event.preventDefault();
  const token = byId('token').value.trim();
  // Other characters are not allowed in a header.
  if (!/^[\x21-\x7e]+$/.test(token)) {
    setText(byId('sign-in-error'), 'This is not a token: it has spaces or invalid characters.');
    return;
  }
  byId('token').value = '';
  setText(byId('sign-in-error'), '');
  try {
    await call('Cluster/Members', {}, { token });
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    // If permission is denied, the token is still valid.
    if (failure.code !== 'DENIED') {
      const { happened, todo } = explain(failure);
      const isUnknown = failure.code === 'UNAUTHENTICATED';
      setText(byId('sign-in-error'), isUnknown
        ? 'The server does not know this token. Check that it is complete.'
        : `${happened} ${todo}`);
      return;
    }
  }
  user.change(token);
}

function draw() {
  const isRefused = state.phase === 'unauthenticated';
  if (isRefused) user.refused();
  const isShown = isRefused || isAskedFor;
  byId('sign-out').hidden = !user.hasToken();
  byId('sign-in-open').hidden = user.hasToken() || isShown;
  byId('sign-in-cancel').hidden = isRefused;
  setText(byId('sign-in-why'), isRefused
    ? 'This server requires authentication. To use the certificate of your command line, run: raftmap console'
    : 'A token gives you the permissions of its user.');
  const wasShown = !byId('view-sign-in').hidden;
  if (isShown !== wasShown) {
    listener(isShown);
    if (isShown) byId('token').focus();
  }
}
