// Writes that can be retried: each is applied only once, whatever messages are lost. Each write is a transaction on the
// condition that the key has not changed since it was read. It has a tag of a session, which this page opens for its
// first write. A retry with the same tag gets the first response again.

import { call } from './call.js';
import { sleep } from './changes.js';
import { Failure } from './failure.js';
import { toBase64 } from './bytes.js';
import { described, entryOf, preview } from './map.js';

const ATTEMPT_MS = 5000;
/** The servers rewrite a large value with its new expiry. */
const LARGE_ATTEMPT_MS = 30_000;
/** How long a write is retried automatically. */
const PATIENCE_MS = 20_000;
const PAUSE_FIRST_MS = 200;
const PAUSE_MAX_MS = 2000;

/** Used in place of a TTL: the key keeps its expiry. */
export const UNCHANGED = 'unchanged';

/** Failures after which a retry may succeed. */
const PASSING = new Set([
  'CODE_UNSPECIFIED', 'OVERLOADED', 'NO_LEADER', 'NO_QUORUM', 'DEADLINE', 'LEADERSHIP_LOST', 'SHUTTING_DOWN', 'NODE_UNFIT',
  'BEHIND', 'LOST',
]);

/** The session of this page, once it is open: its ID and the next sequence number. */
let session = null;

/**
 * Sets `key` in `map`, if its revision still equals `revision`; `'0'` means that it must not exist. `ttlMs` can be
 * `UNCHANGED` for an existing key.
 */
export function put({ map, key, revision, expiresAtMs }, value, ttlMs = 0) {
  const isKept = ttlMs === UNCHANGED;
  const entry = { key: toBase64(key), value: toBase64(value), ttlMs: isKept ? '0' : String(ttlMs) };
  return new Write({ map, key, revision }, { put: entry }, isKept ? expiresAtMs : null);
}

/** Deletes `key` in `map`, if its revision still equals `revision`. */
export function remove({ map, key, revision }) {
  return new Write({ map, key, revision }, { delete: toBase64(key) });
}

/**
 * Changes only the expiry of `key` in `map`, if its revision still equals `revision`; without a revision, if it exists.
 */
export function expire({ map, key, revision }, ttlMs) {
  return new Write({ map, key, revision }, { extend: { key: toBase64(key), ttlMs: String(ttlMs) } });
}

/** A write, from the first attempt to its result. */
class Write {
  /** `keptExpiry`: the expiry that a put must keep, as last seen. */
  constructor({ map, key, revision }, operation, keptExpiry = null) {
    Object.assign(this, { map, key, revision, operation, keptExpiry });
    this.tag = null;
    /** Whether an attempt so far may have been applied. */
    this.maybeApplied = false;
  }

  /**
   * Retries the write until it succeeds, cannot succeed, or takes too long. It can be called again after a failure.
   * Returns `{ succeeded, revision, current }`, where `current` is the conflicting entry, or `null`.
   * `waiting(failure)` is called before each retry.
   */
  async run({ signal, waiting = () => {} } = {}) {
    const deadline = performance.now() + PATIENCE_MS;
    for (let attempt = 0; ; attempt += 1) {
      try {
        const answer = await this.attempt(signal);
        if (answer.succeeded || this.keptExpiry === null || answer.current?.revision !== this.revision) return answer;
        // Only the expiry has changed, as when a lease is renewed. Nothing was written, so this starts a new write.
        Object.assign(this, { keptExpiry: answer.current.expiresAtMs, tag: null, maybeApplied: false });
        if (performance.now() > deadline) throw Failure.renewed();
      } catch (failure) {
        if (!(failure instanceof Failure)) throw failure;
        const isNew = this.isOfNewSession(failure);
        failure.maybeApplied = this.maybeApplied;
        const pause = Math.max(failure.retryAfterMs, Math.min(PAUSE_MAX_MS, PAUSE_FIRST_MS * 2 ** attempt));
        const isOver = performance.now() + pause > deadline || signal?.aborted;
        if (isOver || !(isNew || PASSING.has(failure.code))) throw failure;
        waiting(failure);
        await sleep(pause, signal);
      }
    }
  }

  async attempt(signal) {
    this.tag ??= await nextTag(signal);
    const options = { timeoutMs: ATTEMPT_MS, signal };
    const answer = await this.send(options).catch((failure) => {
      // A write in an unknown session is not applied, but an earlier attempt may have been.
      this.maybeApplied ||= failure.maybeApplied && failure.code !== 'SESSION_UNKNOWN';
      throw failure;
    });
    return {
      succeeded: answer.succeeded === true,
      revision: answer.revision ?? '0',
      current: answer.succeeded ? null : await this.conflictOf(answer, signal),
    };
  }

  request() {
    const { map, revision, operation, keptExpiry } = this;
    const key = toBase64(this.key);
    const [conditions, then] = [[{ key, ...(revision ? { revision } : { exists: true }) }], [operation]];
    // A new expiry keeps the revision, so it needs a condition of its own.
    if (keptExpiry !== null) conditions.push({ key, expiresAtMs: keptExpiry });
    // A put removes the expiry.
    if (keptExpiry !== null && keptExpiry !== '0') then.push({ expireAt: { key, timeMs: keptExpiry } });
    return { map, conditions, then };
  }

  async send(options) {
    try {
      return await call('Map/Txn', { ...this.request(), otherwise: [{ get: toBase64(this.key) }], session: this.tag }, options);
    } catch (failure) {
      if (failure.code !== 'TOO_LARGE' || this.operation.put) throw failure;
      // The value does not fit into the response. Deleting it and setting its expiry are safe to repeat without a session.
      return call('LargeKeys/Commit', this.request(), { ...options, timeoutMs: LARGE_ATTEMPT_MS });
    }
  }

  /** The entry for which the condition did not hold. */
  conflictOf({ results }, signal) {
    if (!results) return preview(this.map, this.key, { isStale: false, signal });
    return results[0]?.entry ? described(entryOf(this.map, results[0].entry), signal) : null;
  }

  /**
   * Whether the session has expired, and the write can be retried in a new one because no attempt can have been
   * applied.
   */
  isOfNewSession(failure) {
    if (failure.code !== 'SESSION_UNKNOWN') return false;
    if (session?.id === this.tag?.sessionId) session = null;
    if (this.maybeApplied) return false;
    this.tag = null;
    return true;
  }
}

/** The page runs one write at a time, so the server need not remember earlier ones. */
async function nextTag(signal) {
  if (!session) {
    const opened = await call('Map/OpenSession', {}, { timeoutMs: ATTEMPT_MS, signal }).catch((failure) => {
      // An unused session has no effect.
      failure.maybeApplied = false;
      throw failure;
    });
    session = { id: opened.sessionId, sequence: 0 };
  }
  session.sequence += 1;
  const sequence = String(session.sequence);
  return { sessionId: session.id, sequence, acknowledgedBelow: sequence };
}
