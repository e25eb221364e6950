export { CONFLICTS_BEFORE_TURN };
export { needsLimit };
export { ranOutOfTime };
export { Store };
export { timedOut };
import { Entry, entryIn } from "../data.cjs";
import { NotApplied } from "../errors.cjs";
/** After this many conflicts, a call asks the leader for a turn. */
declare const CONFLICTS_BEFORE_TURN = 2;
export type Span = import("./listing.cjs").Span;
export type Place = import("./draft.cjs").Place;
export type Limit = import("../waiting.cjs").Limit;
export type RequestOptions = import("../client.cjs").CallOptions & {
    within?: Limit;
    onQueued?: () => () => void;
};
export type Send = (message: any) => Promise<any>;
export type Requests = {
    get: (key: string, options: import("../client.cjs").ReadOptions) => Promise<any>;
    read: (method: string, message: any, options: RequestOptions) => Promise<any>;
    readCluster: (method: string, options: RequestOptions) => Promise<any>;
    readAnew: (method: string, attempt: (send: Send) => Promise<any>, options: RequestOptions) => Promise<any>;
    write: (method: string, message: any, options: RequestOptions) => Promise<any>;
    count: (options: import("../client.cjs").ReadOptions, range?: import("../data.cjs").Range) => Promise<number>;
    allPages: (message: any, options: RequestOptions) => Promise<any[]>;
    answer: <T>(answer: T) => Promise<T>;
    enter: (limit: Limit, options: RequestOptions) => () => void;
    inMap: (name: string) => Requests;
    atOnce: Requests;
    shared: Requests;
    map: string;
    timeoutMs: number;
    keyQueues: import("./key-queues.cjs").KeyQueues;
};
export type Change = Pick<import("./draft.cjs").Draft, "place" | "changes">;
export type RangeState = {
    keys: number;
    newestRevision: bigint;
};
export type Read = {
    revision: bigint;
    entries: (Entry | undefined)[];
    ranges?: RangeState[];
};
export type RangeCondition = {
    span: Span;
    keys: number;
    revision: bigint;
    countOnly: boolean;
};
declare class Store {
    #private;
    /** @param {Requests} calls */
    constructor(calls: Requests);
    /** @param {Place[]} places @param {RequestOptions} options @returns {Promise<Read>} */
    read(places: Place[], options: RequestOptions): Promise<Read>;
    /** @param {Place[]} places @param {Span[]} spans @param {RequestOptions} options @returns {Promise<Read>} */
    readWithRanges(places: Place[], spans: Span[], options: RequestOptions): Promise<Read>;
    /** @param {import("./listing.cjs").Query} query @param {number} limit @param {RequestOptions} options @returns {Promise<import("./listing.cjs").Page>} */
    scan({ span, reverse, keysOnly }: import("./listing.cjs").Query, limit: number, options: RequestOptions): Promise<import("./listing.cjs").Page>;
    /**
     * Waits for a turn, and returns the entries of `read`. Other writes to these keys then wait until `commit` or `release`.
     * @param {Place[]} read
     * @param {Place[]} written what the commit will probably write, so that the turn waits for others that read it
     * @param {Span[]} spans the ranges that will be read
     * @param {RequestOptions} options
     * @returns {Promise<Read>}
     */
    takeTurn(read: Place[], written: Place[], spans: Span[], options: RequestOptions): Promise<Read>;
    /**
     * Writes the changes if what was read is unchanged, and returns whether it was.
     * @param {Change[]} drafts
     * @param {RangeCondition[]} conditions
     * @param {RequestOptions} options
     */
    commit(drafts: Change[], conditions: RangeCondition[], options: RequestOptions): Promise<boolean>;
    /** Rejects if one request cannot name these keys. It sends conditions alone, which change nothing. @param {Place[]} places of one map @param {RequestOptions} options */
    checkFits(places: Place[], options: RequestOptions): Promise<void>;
    /**
     * Like `commit`, for keys of one map. Outside a turn, it shares a message with other calls, and returns the new entries after a conflict.
     * @param {import("./draft.cjs").Draft[]} drafts
     * @param {RequestOptions} options
     * @returns {Promise<{ succeeded: boolean, found?: Read }>}
     */
    commitInMap(drafts: import("./draft.cjs").Draft[], options: RequestOptions): Promise<{
        succeeded: boolean;
        found?: Read;
    }>;
    /** Ends a turn that no commit has ended. If that fails, the server ends it within seconds. */
    release(): Promise<void>;
}
/** The error of a call that ran out of time, although the servers work. @param {string} reason */
declare function timedOut(reason: string): NotApplied;
/** Whether a request ran out of time without a sign of a failed server. After conflicts, those are the cause. @param {unknown} error */
declare const ranOutOfTime: (error: unknown) => boolean;
/** The error of a transaction that deletes a range, and does not fit into one request. @param {NotApplied} error */
declare function needsLimit(error: NotApplied): NotApplied;
