// Calls the server of this page with the Connect protocol and JSON.

import { Failure } from './failure.js';
import * as user from './user.js';

/** The server ends calls at their deadline. This is the additional time before the page gives up. */
const GRACE_MS = 500;

/** Each message of a stream begins with a byte of flags, and its length. */
const PREFIX_BYTES = 5;
const END_OF_STREAM = 2;

let refused = () => {};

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

/**
 * Yields the messages of a call that returns a stream, or throws a `Failure`. Leaving the loop ends the call.
 * @param {string} name
 * @param {object} request
 * @param {{ signal: AbortSignal }} options
 */
export async function* stream(name, request, { signal }) {
  const json = new TextEncoder().encode(JSON.stringify(request));
  const prefix = new DataView(new ArrayBuffer(PREFIX_BYTES));
  prefix.setUint32(1, json.length);
  const headers = { 'content-type': 'application/connect+json', ...(user.token && { authorization: `Bearer ${user.token}` }) };
  const lost = () => {
    throw signal.aborted ? Failure.stopped() : Failure.lost('the server cannot be reached');
  };
  const response = await fetch(`/raftmap.v1.${name}`, { method: 'POST', headers, body: new Blob([prefix, json]), signal }).catch(lost);
  if (!response.ok) throw Failure.answered(response.status, await response.text().catch(lost));
  const reader = response.body.getReader();
  let buffer = new Uint8Array();
  const take = async (count) => {
    while (buffer.length < count) {
      const { value = lost() } = await reader.read().catch(lost);
      buffer = new Uint8Array(await new Blob([buffer, value]).arrayBuffer());
    }
    const taken = buffer.slice(0, count);
    buffer = buffer.subarray(count);
    return taken;
  };
  try {
    for (;;) {
      const prefix = new DataView((await take(PREFIX_BYTES)).buffer);
      const message = JSON.parse(new TextDecoder().decode(await take(prefix.getUint32(1))));
      if (message.error) throw Failure.answered(response.status, JSON.stringify(message.error));
      if (prefix.getUint8(0) === END_OF_STREAM) return;
      yield message;
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

async function exchange(path, options, { signal, timeout, timeoutMs }) {
  try {
    const response = await fetch(path, options);
    return { ok: response.ok, status: response.status, text: await response.text() };
  } catch {
    if (signal?.aborted) throw Failure.stopped();
    throw Failure.lost(timeout.aborted ? `no response within ${timeoutMs} ms` : 'the server cannot be reached');
  }
}
