// Watches a map for changes, so that the page shows current data.

import { endOfPrefix, fromBase64, isEqual, toBase64 } from './bytes.js';
import { call } from './call.js';
import { Failure } from './failure.js';

/** How long a server waits for a change before it responds that there was none. */
const WAIT_MS = 20_000;
const PAUSE_MS = 2000;

/** Hidden pages do not watch, since that would occupy a connection that others may need. */
const seen = () => new Promise((done) => {
  if (!document.hidden) done();
  else document.addEventListener('visibilitychange', () => done(seen()), { once: true });
});

/**
 * Waits for changes after `revision`, and returns the changed keys with `prefix`. An empty list means that any key may
 * have changed. `null`: changes cannot be watched, or `signal` was aborted.
 */
export async function nextChange({ map, prefix, revision, signal }) {
  const ranges = [{ start: toBase64(prefix), end: toBase64(endOfPrefix(prefix)) }];
  for (let after = revision; !signal.aborted;) {
    await seen();
    try {
      const request = { map, ranges, after, keysOnly: true, waitMs: WAIT_MS };
      const { changes = [], through = after, reset } = await call('Map/WatchPage', request, { timeoutMs: 2 * WAIT_MS, signal });
      if (reset) return [];
      if (changes.length > 0) return changes.map(({ entry }) => fromBase64(entry.key));
      after = through;
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      // The server has an older version, the name of the map is invalid, or the user cannot read the whole range.
      if (['UNSUPPORTED', 'INVALID', 'TOO_LARGE', 'DENIED', 'UNAUTHENTICATED', 'STOPPED'].includes(failure.code)) return null;
      // Another cluster may respond next, in which the revision means nothing.
      after = '0';
      await new Promise((done) => setTimeout(done, PAUSE_MS));
    }
  }
  return null;
}

/** Whether `keys` contains `key`. */
export const includes = (keys, key) => keys.some((other) => isEqual(other, key));
