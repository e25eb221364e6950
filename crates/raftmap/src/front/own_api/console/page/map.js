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
export async function get(map, key, { isStale, signal, timeoutMs }) {
  const { results = [] } = await call('Map/Get', { map, keys: [toBase64(key)], ...consistency(isStale) }, { signal, timeoutMs });
  return results[0]?.entry ? entryOf(map, results[0].entry) : null;
}

/** Only etcd clients change the map `etcd`. */
export const isWritable = (map) => map !== 'etcd';

/**
 * Like `get`, in bounded size: if the entry `isTooLarge` for a put, its value can be the beginning of `valueBytes` bytes.
 * It also has the first `elements` in `ranges` of names.
 */
export async function preview(map, key, { isStale, signal, ranges = [] }) {
  const elements = ranges.map(({ start, end }) => ({ start: toBase64(start), end: toBase64(end) }));
  const answer = await call('LargeKeys/Preview', { map, key: toBase64(key), elements, ...consistency(isStale) }, { signal })
    // Neither earlier servers nor the map etcd have previews.
    .catch((failure) => (failure.code === 'UNSUPPORTED' ? null : Promise.reject(failure)));
  if (!answer) return get(map, key, { isStale, signal });
  if (!answer.entry) return null;
  return {
    ...entryOf(map, answer.entry),
    valueBytes: Number(answer.valueBytes ?? 0),
    isTooLarge: answer.tooLargeForPut === true,
    hasElements: answer.hasElements === true,
    elements: (answer.elements ?? []).map(({ name = '', value = '', nameBytes = 0, valueBytes = 0 }) => (
      { name: fromBase64(name), value: fromBase64(value), nameBytes: Number(nameBytes), valueBytes: Number(valueBytes) })),
  };
}

/** Decodes an entry of map.proto. Its revision remains a string to keep all digits. */
export function entryOf(map, { key = '', value = '', revision = '0', expiresAtMs = '0' }) {
  const bytes = fromBase64(value);
  return { map, key: fromBase64(key), value: bytes, valueBytes: bytes.length, revision, expiresAtMs: Number(expiresAtMs) };
}

const consistency = (isStale) => (isStale ? { consistency: 'STALE' } : {});
