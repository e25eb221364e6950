// Waits for changes of a map, so that the page shows current data.

import { toBase64 } from './bytes.js';
import { call } from './call.js';
import { byId } from './dom.js';
import { Failure } from './failure.js';

/** How long a server waits for a change before it responds that there was none. */
const WAIT_MS = 20_000;
/** How often keys are read again if they cannot be watched. */
export const POLL_MS = 2000;
const UNSEEN_MS = 250;

/** Waits for `ms`, or until `signal` is aborted. */
export const sleep = (ms, signal) => new Promise((done) => {
  setTimeout(done, ms);
  signal?.addEventListener('abort', done, { once: true });
});

/** Waits for `ms`, and then until the keys are in sight. A hidden page would occupy connections that others may need. */
export async function pause(ms) {
  await sleep(ms);
  while (document.hidden || byId('view-keys').hidden) await sleep(UNSEEN_MS);
}

/** Returns when a key from `start` to `end` may have changed after `revision`, or when `signal` is aborted. */
export async function nextChange({ map, start, end, revision, signal }) {
  const ranges = [{ start: toBase64(start), end: toBase64(end) }];
  try {
    for (let after = revision; !signal.aborted;) {
      await pause(0);
      const request = { map, ranges, after, keysOnly: true, waitMs: WAIT_MS };
      const { changes = [], through = after, reset } = await call('Map/WatchPage', request, { timeoutMs: 2 * WAIT_MS, signal });
      if (reset || changes.length > 0) return;
      after = through;
    }
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    await pause(POLL_MS);
  }
}
