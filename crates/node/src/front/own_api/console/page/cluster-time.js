// @ts-check
// Keys expire by cluster time. The browser's clock can be wrong, so it plays no part here.

import { call } from './call.js';
import { Failure } from './failure.js';
import { dayAndClock, span } from './format.js';

/** Cluster time can be corrected, and the page's timer can stop while its machine sleeps. */
const ASK_EVERY_MS = 5000;
/** The last moment that a `Date` can hold. */
const DATE_MAX_MS = 8.64e15;

/** Cluster time minus `performance.now()`. @type {number | null} */
let offsetMs = null;
let askedAt = -Infinity;
let asking = Promise.resolve();

/** Reads cluster time, unless that was done a moment ago. It never fails: the last known time keeps running. */
export function syncClusterTime() {
  if (performance.now() - askedAt < ASK_EVERY_MS) return asking;
  askedAt = performance.now();
  asking = call('Revert/Time', {}, { timeoutMs: 2000 }).then(({ clusterTimeMs }) => {
    offsetMs = Number(clusterTimeMs) - performance.now();
  }, (failure) => {
    if (!(failure instanceof Failure)) throw failure;
  });
  return asking;
}

/** @param {string} expiresAtMs */
export const expiryDate = (expiresAtMs) => (Number(expiresAtMs) > DATE_MAX_MS ? 'a distant date' : dayAndClock(Number(expiresAtMs)));

/** When a key expires, such as `never` or `in about 12 s`. @param {string} expiresAtMs */
export function expiryText(expiresAtMs) {
  if (expiresAtMs === '0') return 'never';
  if (offsetMs === null) return `on ${expiryDate(expiresAtMs)}`;
  const leftMs = Number(expiresAtMs) - offsetMs - performance.now();
  return leftMs > 0 ? `in about ${span(leftMs)}` : 'now';
}
