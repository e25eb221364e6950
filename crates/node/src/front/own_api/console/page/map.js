// Reads from a map.

import { call } from './call.js';
import { fromBase64, next, toBase64 } from './bytes.js';
import { syncClusterTime } from './cluster-time.js';
import { collectionOf } from './collections.js';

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

/** An entry without its value, or `null` if the key does not exist. */
export async function probe(map, key, options) {
  const { entries } = await scanner(map, options)({ from: key, end: next(key), limit: 1 });
  return entries[0] ?? null;
}

/** The API neither changes nor watches the map `etcd`, and does not report its leases. */
export const isEtcd = (map) => map === 'etcd';

export const isWritable = (map) => !isEtcd(map);

/**
 * Like `get`, in bounded size: if the entry `isTooLarge` for a put, its value can be the beginning of `valueBytes` bytes.
 */
export async function preview(map, key, { isStale, signal }) {
  const answer = await call('LargeKeys/Preview', { map, key: toBase64(key), ...consistency(isStale) }, { signal })
    // The map etcd has no previews.
    .catch((failure) => (failure.code === 'UNSUPPORTED' ? null : Promise.reject(failure)));
  if (!answer) return described(await get(map, key, { isStale, signal }), signal);
  if (!answer.entry) return null;
  // Cluster time needs a majority, for which a stale read must not wait.
  if (answer.entry.expiresAtMs && !isStale) await syncClusterTime();
  return described({
    ...entryOf(map, answer.entry),
    valueBytes: Number(answer.valueBytes ?? 0),
    isTooLarge: answer.tooLargeForPut === true,
    hasElements: answer.hasElements === true,
  }, signal);
}

/** Adds `collection` to an entry that is one. Only values that begin with a zero byte are worth asking about. */
export async function described(entry, signal) {
  if (entry?.value[0] !== 0) return entry;
  const answer = await call('Collections/Decode', { value: toBase64(entry.value) }, { signal })
    .catch((failure) => (failure.code === 'TOO_LARGE' ? {} : Promise.reject(failure)));
  return { ...entry, collection: collectionOf(answer) };
}

/** The collection with the lines of its first items. Its elements can refer to others, so it reads up to twice. */
export async function itemsOf({ map, key, value, collection, hasElements }, { isStale }) {
  let known = collection;
  const elements = [];
  for (let reads = 0; hasElements && known.ranges && reads < 2; reads += 1) {
    const read = await call('LargeKeys/Preview', { map, key: toBase64(key), elements: known.ranges, ...consistency(isStale) }, {});
    elements.push(...read.elements ?? []);
    known = collectionOf(await call('Collections/Decode', { value: toBase64(value), elements }, {}));
  }
  return known;
}

/** Decodes an entry of map.proto. Its revision and expiry remain strings, to keep all digits. */
export function entryOf(map, { key = '', value = '', revision = '0', expiresAtMs = '0' }) {
  const bytes = fromBase64(value);
  return { map, key: fromBase64(key), value: bytes, valueBytes: bytes.length, revision, expiresAtMs };
}

const consistency = (isStale) => (isStale ? { consistency: 'STALE' } : {});
