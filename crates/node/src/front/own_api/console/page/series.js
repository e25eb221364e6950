// Time series that the servers measure, including the time before this page was opened.

import { HISTORY_MS } from './watch.js';

/** Servers measure once a second. After this time without a sample, values are unknown. */
const GAP_MS = 2500;

/** Points `{ at, values }` in order of time. Unknown values are `null`. */
class Series {
  points = [];

  /** Whether a point at this time would come after all others. */
  isNew(at) {
    return at > (this.points.at(-1)?.at ?? -Infinity);
  }

  push(at, values) {
    const last = this.points.at(-1);
    if (last && at - last.at > GAP_MS) this.points.push({ at: last.at + 1000, values: {} });
    this.points.push({ at, values });
    while (this.points[0].at < at - HISTORY_MS) this.points.shift();
  }

  /** The points since `from`, and the one before, so that lines reach the edge. */
  since(from) {
    const first = this.points.findIndex((point) => point.at >= from);
    const points = first < 0 ? [] : this.points.slice(Math.max(0, first - 1));
    const last = this.points.at(-1);
    const isOver = last && Date.now() - last.at > GAP_MS;
    return isOver ? [...points, { at: last.at + 1000, values: {} }, { at: Date.now(), values: {} }] : points;
  }

  latest() {
    return this.points.at(-1)?.values ?? {};
  }
}

/** Committed entries per second. */
export const committed = new Series();
/** Requests per second at the server of this page: `writes`, `reads`. */
export const answered = new Series();
/** The lag of each server, in entries. */
export const lag = new Series();
/** Duration of a linearizable read at the server of this page, in microseconds; `null` if it failed. */
export const latency = new Series();
/** Changes of the leader: `{ at, leader }`. */
export const leaders = [];

/** The time of the last sample of each server. */
const seenUntil = new Map();

/** Processes a new state from watch.js. Returns the new samples of the server of this page. */
export function see({ phase, view, histories }) {
  if (phase !== 'fine') return [];
  const fresh = histories.map(({ id, samples }) => ({ id, samples: freshOf(id, samples) }));
  // After a failover, another server can serve this page, or lead. It also reports the seconds that are already drawn.
  const own = (fresh.find(({ id }) => id === view.by)?.samples ?? []).filter(({ at }) => answered.isNew(at));
  for (const { at, seconds, committed: entries = 0, writes = 0, reads = 0, readUs = null } of own) {
    committed.push(at, { entries: entries / seconds });
    answered.push(at, { writes: writes / seconds, reads: reads / seconds });
    latency.push(at, { read: readUs });
  }
  const leading = fresh.flatMap(({ id, samples }) => samples.filter(({ leads }) => leads).map((sample) => ({ id, ...sample })));
  for (const { id, at, lags = [] } of leading.sort((a, b) => a.at - b.at)) {
    if (!lag.isNew(at)) continue;
    // A sample counts only the entries that a server's log lacks. Those that it has not applied are known for the present.
    const unapplied = (member) => (at === leading.at(-1).at && view.members.find(({ id }) => id === member)?.lag) || 0;
    lag.push(at, Object.fromEntries(lags.map(({ id, entries = 0 }) => [id, Math.max(Number(entries), unapplied(id))])));
    if (leaders.at(-1)?.leader !== id) leaders.push({ at, leader: id });
  }
  return own;
}

/** Returns the new samples with their times. */
function freshOf(id, samples) {
  let until = seenUntil.get(id) ?? -Infinity;
  const fresh = [];
  for (const sample of samples) {
    // The calculated time of a sample varies by a few milliseconds, since response times differ.
    if (sample.at - until < 500) continue;
    const since = sample.at - until;
    fresh.push({ ...sample, seconds: since < GAP_MS ? since / 1000 : 1 });
    until = sample.at;
  }
  seenUntil.set(id, until);
  return fresh;
}

/** The median of recent reads, in microseconds; `null` if there were none. */
export function medianRead() {
  const last = latency.points.slice(-15).map((point) => point.values.read).filter(Boolean).sort((a, b) => a - b);
  return last.length > 0 ? last[Math.floor(last.length / 2)] : null;
}
