export { envelope };
export { Envelopes };
export { failureIn };
export { failureOf };
export type Failure = {
    reason: string;
    isNotApplied: boolean;
    code: string;
    field: string;
    limit: number;
    retryAfterMs: number;
};
/**
 * Why a server did not answer: `Failure` in map.proto.
 * @typedef {object} Failure
 * @property {string} reason
 * @property {boolean} isNotApplied
 * @property {string} code
 * @property {string} field
 * @property {number} limit
 * @property {number} retryAfterMs
 */
/**
 * The failure in an error of Connect. Nothing if there is none: then the error does not come from a raftmap server.
 * @param {any} error
 * @returns {Failure | undefined}
 */
declare function failureIn(error: any): Failure | undefined;
/**
 * The failure in a response of a pipeline, where it is JSON.
 * @param {{ reason?: string, outcome?: string, code?: string | number, field?: string, limit?: string, retryAfterMs?: number }} message
 * @returns {Failure}
 */
declare function failureOf({ reason, outcome, code, field, limit, retryAfterMs }: {
    reason?: string;
    outcome?: string;
    code?: string | number;
    field?: string;
    limit?: string;
    retryAfterMs?: number;
}): Failure;
/** A message as it stands in a stream. @param {string} text @returns {import("../data.cjs").Bytes} */
declare function envelope(text: string): import("../data.cjs").Bytes;
/** Reads the messages of a stream, whatever pieces they arrive in. */
declare class Envelopes {
    #private;
    /** Whether no part of a message is waiting for its rest. */
    get isEmpty(): boolean;
    /** @param {Uint8Array} piece */
    add(piece: Uint8Array): void;
    /** The next message, once all of it has arrived. `isEnd`: it is the last one, and at most has an error. */
    next(): {
        isEnd: boolean;
        message: any;
    } | undefined;
}
