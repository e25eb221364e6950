export { Attempts };
export { Failed };
export { TIMEOUT_MAX };
export { wasHeld };
import { NotApplied, OutcomeUnknown } from "./errors.cjs";
declare const TIMEOUT_MAX: number;
export type Next = "elsewhere" | "again" | "new session" | "end" | "stop";
export type FailedFacts = {
    next: Next;
    server: string;
    /**
     * whether this attempt may have changed the map, or may still
     */
    maybeApplied: boolean;
    isTimeout: boolean;
    code: string;
    field: string;
    limit: number;
    retryAfterMs: number;
    cause: unknown;
};
/**
 * @typedef {object} FailedFacts
 * @property {Next} next
 * @property {string} server
 * @property {boolean} maybeApplied whether this attempt may have changed the map, or may still
 * @property {boolean} isTimeout
 * @property {string} code
 * @property {string} field
 * @property {number} limit
 * @property {number} retryAfterMs
 * @property {unknown} cause
 */
/** An attempt that got no answer, or anything else that ends one. */
declare class Failed extends Error {
    /** @type {FailedFacts} */
    facts: FailedFacts;
    /**
     * @param {string} reason
     * @param {Partial<FailedFacts>} [facts]
     */
    constructor(reason: string, facts?: Partial<FailedFacts>);
    /** The same failure with other facts. @param {Partial<FailedFacts>} facts */
    with(facts: Partial<FailedFacts>): Failed;
    /** The same failure, as it counts in a scan: another server can start a lost scan again. */
    inScan(): Failed;
    /** What a call ends with that was stopped outside of its attempts. @param {boolean} [maybeApplied] */
    toError(maybeApplied?: boolean): NotApplied;
    /**
     * The server says why not.
     * @param {string} server
     * @param {import("./network/protocol.cjs").Failure} failure
     */
    static refused(server: string, { reason, isNotApplied, code, field, limit, retryAfterMs }: import("./network/protocol.cjs").Failure): Failed;
}
/** Whether a write has waited in vain for the end of another client's turn. @param {{ code: string, field: string }} facts */
declare const wasHeld: ({ code, field }: {
    code: string;
    field: string;
}) => boolean;
/** The attempts of one call. */
declare class Attempts {
    #private;
    /** How long the call may take. @readonly */
    readonly timeoutMs: number;
    /** @param {{ now: number, isWrite: boolean, timeoutMs: number, attemptTimeoutMs: number }} call */
    constructor({ now, isWrite, timeoutMs, attemptTimeoutMs }: {
        now: number;
        isWrite: boolean;
        timeoutMs: number;
        attemptTimeoutMs: number;
    });
    /** Whether no server has been asked yet. */
    get isFirst(): boolean;
    /** Whether the write may have been applied by an earlier attempt, or may still be. */
    get maybeApplied(): boolean;
    /**
     * How long an attempt that starts now may take. A large request gets more time, because sending it again would take as long. So does a
     * slow server, which starts over with each attempt.
     * @param {number} now
     * @param {number} [bytes]
     * @param {number} [waitMs] how long the server may wait
     * @param {boolean} [hasOneMember] whether no other server can do better
     */
    attemptTimeoutMs(now: number, bytes?: number, waitMs?: number, hasOneMember?: boolean): number;
    /**
     * Records a failure. Returns the pause before the next attempt, or nothing if there is none.
     * @param {Failed} failed
     * @param {number} now
     * @param {number} chance from 0 to 1
     * @returns {number | undefined}
     */
    record(failed: Failed, now: number, chance: number): number | undefined;
    /** What the call ends with after its last failure. */
    error(): NotApplied;
}
