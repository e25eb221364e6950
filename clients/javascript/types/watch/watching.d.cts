export { Watching };
export type Changes = import("./watch.cjs").Changes;
export type Polled = {
    page: any;
    isSlow: boolean;
};
export type Watcher = {
    watcher: () => (message: any, options: import("../client.cjs").CallOptions) => Promise<Polled>;
    isClosed: boolean;
};
/** @typedef {import("./watch.cjs").Changes} Changes */
/** @typedef {{ page: any, isSlow: boolean }} Polled */
/**
 * What a watch uses of `Calls`.
 * @typedef {object} Watcher
 * @property {() => (message: any, options: import("../client.cjs").CallOptions) => Promise<Polled>} watcher
 * @property {boolean} isClosed
 */
/**
 * The changes of a watch, for `for await`. If no server answers in time, the loop ends with an error. Another loop over the same watch
 * continues where it was: nothing is missing then.
 * @implements {AsyncGenerator<Changes, void, undefined>}
 */
declare class Watching implements AsyncGenerator<Changes, void, undefined> {
    #private;
    /**
     * @param {Watcher} calls
     * @param {import("./watch.cjs").Watch} watch
     * @param {{ timeoutMs: number | undefined, attemptTimeoutMs: number, signal: AbortSignal | undefined }} options
     */
    constructor(calls: Watcher, watch: import("./watch.cjs").Watch, options: {
        timeoutMs: number | undefined;
        attemptTimeoutMs: number;
        signal: AbortSignal | undefined;
    });
    /** Nothing is missing up to this revision. It also rises while nothing changes. */
    get revision(): bigint;
    /** The cluster's time, as in `Changes.timeMs`. It can also rise while nothing changes. */
    get timeMs(): number;
    /** How long ago a server has confirmed that nothing is missing up to `revision`. */
    get ageMs(): number;
    /** Waits for the next batch of changes. @returns {Promise<IteratorResult<Changes, void>>} */
    next(): Promise<IteratorResult<Changes, void>>;
    /** For a mirror, which also needs the confirmations without changes. @internal @param {Watching} watching @param {number} [waitMs] */
    static poll(watching: Watching, waitMs?: number): Promise<{
        changes: Changes | undefined;
    } | undefined>;
    /** Ends the watch, as `break` does. @returns {Promise<IteratorResult<Changes, void>>} */
    return(): Promise<IteratorResult<Changes, void>>;
    /** Ends the watch, and rejects with this error. @param {unknown} error @returns {Promise<IteratorResult<Changes, void>>} */
    throw(error: unknown): Promise<IteratorResult<Changes, void>>;
    /** Continues after the last batch that the watch has returned. */
    [Symbol.asyncIterator](): this;
    /** Ends the watch at the end of a block with `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
}
