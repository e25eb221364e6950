// Calls the server of this page with the Connect protocol and JSON.

import { Failure } from './failure.js';
import * as user from './user.js';

/** The server ends calls at their deadline. This is the additional time before the page gives up. */
const GRACE_MS = 500;

let refused = () => {};

/** If `raftmap console` forwards the calls of this page: the scheme of the servers, `http` or `https`. Else `null`. */
export let forwardedScheme = null;

/** Called when the server does not accept the user of this page. */
export function onUnauthenticated(listener) {
  refused = listener;
}

/**
 * Returns the response to a call such as `Map/Get`, or throws a `Failure`. `timeoutMs`: the server's time limit.
 * `signal` aborts the call. `token` replaces the token of this page.
 */
export async function call(name, request, { timeoutMs = 5000, signal, token = user.token } = {}) {
  const headers = {
    'content-type': 'application/json',
    'connect-protocol-version': '1',
    'connect-timeout-ms': String(Math.ceil(timeoutMs)),
  };
  if (token) headers.authorization = `Bearer ${token}`;
  const timeout = AbortSignal.timeout(timeoutMs + GRACE_MS);
  const options = {
    method: 'POST',
    headers,
    body: JSON.stringify(request),
    cache: 'no-store',
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
  };
  const { ok, status, text } = await exchange(`/raftmap.v1.${name}`, options, { signal, timeout, timeoutMs });
  if (!ok) {
    const failure = Failure.answered(status, text);
    if (failure.code === 'UNAUTHENTICATED' && token === user.token) refused(failure);
    throw failure;
  }
  if (token === user.token) user.seen();
  try {
    return JSON.parse(text);
  } catch {
    throw Failure.lost('the response is not from a raftmap server');
  }
}

async function exchange(path, options, { signal, timeout, timeoutMs }) {
  try {
    const response = await fetch(path, options);
    forwardedScheme = response.headers.get('raftmap-server-scheme');
    return { ok: response.ok, status: response.status, text: await response.text() };
  } catch {
    if (signal?.aborted) throw Failure.stopped();
    if (timeout.aborted) throw Failure.lost(`no response within ${timeoutMs} ms`);
    throw Failure.lost(forwardedScheme ? 'the command `raftmap` that printed this address cannot be reached' : 'the server cannot be reached');
  }
}
