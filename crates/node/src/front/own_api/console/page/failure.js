// Decodes Connect errors to `Failure` of map.proto: why a call failed, and whether it may have been applied.

import { fromBase64 } from './bytes.js';

const DETAIL = 'raftmap.v1.Failure';

/** The codes by their numbers in map.proto. */
const CODES = [
  'CODE_UNSPECIFIED', 'INVALID', 'TOO_LARGE', 'OVERLOADED', 'NO_LEADER', 'NO_QUORUM', 'DEADLINE', 'LEADERSHIP_LOST',
  'DISK_FULL', 'NODE_UNFIT', 'SHUTTING_DOWN', 'UNAUTHENTICATED', 'DENIED', 'SESSION_UNKNOWN', 'SEQUENCE_FORGOTTEN',
  'SEQUENCE_REUSED', 'BEHIND', 'SCAN_LOST', 'UNSUPPORTED', 'NOT_A_NUMBER', 'OUT_OF_RANGE',
];

/** The meaning of Connect errors without details. They were rejected before anything was applied. */
const REFUSALS = {
  unauthenticated: 'UNAUTHENTICATED',
  permission_denied: 'DENIED',
  invalid_argument: 'INVALID',
  out_of_range: 'TOO_LARGE',
  unimplemented: 'UNSUPPORTED',
};

/** A failed call. Its code is one of map.proto, or `LOST`, `STOPPED` or `RENEWED`. */
export class Failure extends Error {
  constructor({ code, maybeApplied, reason, limit = 0, retryAfterMs = 0 }) {
    super(reason);
    Object.assign(this, { code, maybeApplied, reason, limit, retryAfterMs });
  }

  /** Whether the same read would fail again, until the user or an operator acts. */
  get isLasting() {
    return Object.values(REFUSALS).includes(this.code);
  }

  /** The connection failed, so it is unknown whether the server received the call. */
  static lost(reason) {
    return new Failure({ code: 'LOST', maybeApplied: true, reason });
  }

  /** The caller has aborted the call. */
  static stopped() {
    return new Failure({ code: 'STOPPED', maybeApplied: true, reason: 'you stopped waiting for the response' });
  }

  /** Each attempt to keep a key's expiry has met a newer one. */
  static renewed() {
    return new Failure({ code: 'RENEWED', maybeApplied: false, reason: 'another client keeps changing the expiry' });
  }

  /** The server returned an HTTP error. */
  static answered(status, text) {
    let error = {};
    try {
      error = JSON.parse(text) ?? {};
    } catch {
      // The response came from a proxy, not from the server.
    }
    const detail = Array.isArray(error.details) ? error.details.find((detail) => detail.type === DETAIL) : undefined;
    const bytes = detail && fromBase64(String(detail.value));
    if (bytes) return new Failure(read(bytes));
    const refusal = REFUSALS[error.code];
    const reason = error.message || `the response has status ${status}`;
    // `raftmap console` or another proxy has reached no server.
    if (status >= 502 && status <= 504) return Failure.lost(reason);
    return new Failure({ code: refusal ?? 'CODE_UNSPECIFIED', maybeApplied: !refusal, reason });
  }
}

/** Decodes the fields of the message by their numbers. Unknown fields are skipped. */
function read(bytes) {
  const found = {};
  let at = 0;
  const varint = () => {
    let [value, factor] = [0, 1];
    for (; at < bytes.length; factor *= 128) {
      const byte = bytes[at++];
      value += (byte & 127) * factor;
      if (byte < 128) break;
    }
    return value;
  };
  while (at < bytes.length) {
    const tag = varint();
    const wire = tag & 7;
    if (wire === 0) {
      found[tag >>> 3] = varint();
    } else if (wire === 2) {
      const length = varint();
      found[tag >>> 3] = new TextDecoder().decode(bytes.subarray(at, at + length));
      at += length;
    } else {
      at += wire === 1 ? 8 : 4;
    }
  }
  return {
    reason: found[1] ?? '',
    maybeApplied: found[2] !== 1,
    code: CODES[found[4] ?? 0] ?? CODES[0],
    limit: found[6] ?? 0,
    retryAfterMs: found[7] ?? 0,
  };
}
