// The errors that a call can end with.

"use strict";

/**
 * @typedef {object} Facts
 * @property {string} reason
 * @property {string} code
 * @property {string} field
 * @property {number} limit
 * @property {string} server
 * @property {number} attempts
 * @property {boolean} isFinal
 * @property {unknown} [cause]
 */

/** A call that failed: `NotApplied` or `OutcomeUnknown`. If a signal ended the call, `cause` is the signal's reason. */
class RaftmapError extends Error {
  /** @param {Facts} facts */
  constructor({ reason, code, field, limit, server, attempts, isFinal, cause }) {
    const details = [
      code,
      field && `field ${field}`,
      limit > 0 && `limit ${limit}`,
      server && `server ${server}`,
      attempts > 1 && `${attempts} attempts`,
    ].filter(Boolean);
    super(details.length > 0 ? `${reason} (${details.join(", ")})` : reason, { cause });
    this.name = new.target.name;
    /** The name of the server's `Failure.Code`, such as `"NO_QUORUM"`. Empty if no server gave a reason. */
    this.code = code;
    /** What went wrong, in words. */
    this.reason = reason;
    /** With the codes `INVALID` and `TOO_LARGE`: the field of the request. Otherwise empty. */
    this.field = field;
    /** With the codes `TOO_LARGE` and `OVERLOADED`: the allowed maximum. Otherwise 0. */
    this.limit = limit;
    /** The server that gave the reason, as `host:port`. Empty if there is none. */
    this.server = server;
    /** How many requests were sent. */
    this.attempts = attempts;
    /** Whether the same call would fail again in the same way. */
    this.isFinal = isFinal;
  }
}

/** The write was not applied and will not be, so it can be repeated. Every failed read ends with this error. */
class NotApplied extends RaftmapError {}

/** The lock was not free within `waitMs`. */
class NotFree extends NotApplied {}

/** The write may have been applied, or may still be. A new call is a new write, so read before you repeat it. */
class OutcomeUnknown extends RaftmapError {}

/** A stored key or value is not of the type of its typed map. `set` and `delete` still work for a key with such a value. */
class DecodeError extends Error {
  /**
   * @param {string} message
   * @param {{ map: string, storedKey: Uint8Array, storedValue?: Uint8Array, cause: unknown }} facts
   */
  constructor(message, { map, storedKey, storedValue, cause }) {
    super(message, { cause });
    this.name = "DecodeError";
    /** The name of the map. */
    this.map = map;
    /** The bytes of the key. @type {Uint8Array} */
    this.storedKey = storedKey;
    /** The bytes of the value. Missing if the key is of another type. @type {Uint8Array | undefined} */
    this.storedValue = storedValue;
    /** As in `RaftmapError`: the same call would fail again. */
    this.isFinal = true;
  }
}

/** What a function returns, or nothing if it throws. @template T @param {() => T} action */
function unlessFailing(action) {
  try {
    return action();
  } catch {
    return undefined;
  }
}

exports.DecodeError = DecodeError;
exports.NotApplied = NotApplied;
exports.NotFree = NotFree;
exports.OutcomeUnknown = OutcomeUnknown;
exports.RaftmapError = RaftmapError;
exports.unlessFailing = unlessFailing;
