export { DecodeError };
export { NotApplied };
export { NotFree };
export { OutcomeUnknown };
export { RaftmapError };
export { unlessFailing };
export type Facts = {
    reason: string;
    code: string;
    field: string;
    limit: number;
    server: string;
    attempts: number;
    isFinal: boolean;
    cause?: unknown;
};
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
declare class RaftmapError extends Error {
    /** The name of the server's `Failure.Code`, such as `"NO_QUORUM"`. Empty if no server gave a reason. */
    code: string;
    /** What went wrong, in words. */
    reason: string;
    /** With the codes `INVALID` and `TOO_LARGE`: the field of the request. Otherwise empty. */
    field: string;
    /** With the codes `TOO_LARGE` and `OVERLOADED`: the allowed maximum. Otherwise 0. */
    limit: number;
    /** The server that gave the reason, as `host:port`. Empty if there is none. */
    server: string;
    /** How many requests were sent. */
    attempts: number;
    /** Whether the same call would fail again in the same way. */
    isFinal: boolean;
    /** @param {Facts} facts */
    constructor({ reason, code, field, limit, server, attempts, isFinal, cause }: Facts);
}
/** The write was not applied and will not be, so it can be repeated. Every failed read ends with this error. */
declare class NotApplied extends RaftmapError {
}
/** The lock was not free within `waitMs`. */
declare class NotFree extends NotApplied {
}
/** The write may have been applied, or may still be. A new call is a new write, so read before you repeat it. */
declare class OutcomeUnknown extends RaftmapError {
}
/** A stored key or value is not of the type of its typed map. `set` and `delete` still work for a key with such a value. */
declare class DecodeError extends Error {
    /** The name of the map. */
    map: string;
    /** The bytes of the key. @type {Uint8Array} */
    storedKey: Uint8Array;
    /** The bytes of the value. Missing if the key is of another type. @type {Uint8Array | undefined} */
    storedValue: Uint8Array | undefined;
    /** As in `RaftmapError`: the same call would fail again. */
    isFinal: boolean;
    /**
     * @param {string} message
     * @param {{ map: string, storedKey: Uint8Array, storedValue?: Uint8Array, cause: unknown }} facts
     */
    constructor(message: string, { map, storedKey, storedValue, cause }: {
        map: string;
        storedKey: Uint8Array;
        storedValue?: Uint8Array;
        cause: unknown;
    });
}
/** What a function returns, or nothing if it throws. @template T @param {() => T} action */
declare function unlessFailing<T>(action: () => T): T | undefined;
