// Reads from a map.

import { call } from './call.js';
import { fromBase64, toBase64 } from './bytes.js';

/** How long after a linearizable read the server's state is considered recent enough for further reads. */
const CONFIRMED_MS = 1000;

/**
 * Reads keys in pages: `scan({ from, end, limit })` returns `{ entries, more }`, and `scan.since()` the revision of the
 * first page. `isStale`: use stale reads, which may lag.
 */
export function scanner(map, { isStale, signal }) {
  let [confirmedAt, revision, since] = [-Infinity, '0', null];
  const scan = async ({ from, end, limit }) => {
    const began = performance.now();
    const isConfirmed = began - confirmedAt < CONFIRMED_MS;
    const freshness = isConfirmed ? { consistency: 'STALE', minRevision: revision } : consistency(isStale);
    const request = { map, start: toBase64(from), end: toBase64(end), limit, keysOnly: true, ...freshness };
    const answer = await call('Map/ScanPage', request, { signal });
    if (!isConfirmed) [confirmedAt, revision] = [began, answer.revision ?? '0'];
    since ??= answer.revision;
    return { entries: (answer.entries ?? []).map((entry) => entryOf(map, entry)), more: answer.more === true };
  };
  // Later pages may miss changes after this revision.
  scan.since = () => since;
  return scan;
}

/** An entry, or `null` if the key does not exist. */
export async function get(map, key, { isStale, signal }) {
  const { results = [] } = await call('Map/Get', { map, keys: [toBase64(key)], ...consistency(isStale) }, { signal });
  return results[0]?.entry ? entryOf(map, results[0].entry) : null;
}

/** Decodes an entry of map.proto. Its revision remains a string to keep all digits. */
export function entryOf(map, { key = '', value = '', revision = '0', expiresAtMs = '0' }) {
  return { map, key: fromBase64(key), value: fromBase64(value), revision, expiresAtMs: Number(expiresAtMs) };
}

const consistency = (isStale) => (isStale ? { consistency: 'STALE' } : {});
