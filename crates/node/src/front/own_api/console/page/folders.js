// Lists the keys and subfolders of a folder. Each `/` in a key starts a subfolder. The keys in a subfolder are not
// read: the next scan starts after all of them.

import { endOfPrefix, next, startsWith, textOf } from './bytes.js';

const SLASH = 47;

/**
 * How many keys a scan requests: the first one, one after small folders or keys, and one after a folder whose end it
 * did not reach.
 */
const KEYS_FIRST = 200;
const KEYS_MANY = 1000;
const KEYS_FEW = 100;

/** After this time, the children found so far are shown. */
const PATIENCE_MS = 150;

/**
 * The subfolder of `prefix` that contains a key, or `null`. Keys that are not text have no folders, since a `/` is an
 * ordinary byte there.
 */
export function folderOf(key, prefix) {
  const slash = key.indexOf(SLASH, prefix.length);
  if (slash < 0 || textOf(key.subarray(prefix.length, slash)) === null) return null;
  return key.subarray(0, slash + 1);
}

/**
 * Reads about `count` children of `prefix`, from the key `from` up to `end`: `{ children, from }`. A child is `{ folder }`
 * or an `entry`. The returned `from` is the position to continue from; `null` at the end. `scan({ from, end, limit })`
 * returns a page of keys.
 */
export async function childrenOf({ prefix, from, end, count, scan }) {
  const children = [];
  const began = performance.now();
  let limit = Math.max(KEYS_FIRST, Math.min(KEYS_MANY, count));
  while (from) {
    const { entries, more } = await scan({ from, end, limit });
    const before = children.length;
    let folder = null;
    for (const entry of entries) {
      if (folder && startsWith(entry.key, folder)) continue;
      folder = folderOf(entry.key, prefix);
      children.push(folder ? { folder } : { entry });
    }
    if (!more || entries.length === 0) from = null;
    else from = folder ? endOfPrefix(folder) : next(entries.at(-1).key);
    limit = children.length - before > 1 ? KEYS_MANY : KEYS_FEW;
    if (children.length >= count || performance.now() - began > PATIENCE_MS) break;
  }
  return { children, from };
}
