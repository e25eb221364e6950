export { Mirror };
export type Data = import("./data.cjs").Data;
export type Entry = import("./data.cjs").Entry;
export type Watching = import("./watching.cjs").Watching;
/**
 * A copy of the entries under a prefix. It is kept up to date until `close()`. Until then, it keeps the process running. Reads use no
 * network.
 */
declare class Mirror {
    #private;
    /**
     * @param {Watching} watching
     * @param {import("./watch.cjs").Changes} first
     * @param {AbortController} abort what ends the watch
     */
    constructor(watching: Watching, first: import("./watch.cjs").Changes, abort: AbortController);
    /** Returns the entry of a key, or `undefined` if the key does not exist. @param {Data} key @returns {Entry | undefined} */
    get(key: Data): Entry | undefined;
    /** Returns all entries, in key order. @returns {Entry[]} */
    entries(): Entry[];
    /** The revision of the last change in this copy. */
    get revision(): bigint;
    /** The time since a server last confirmed that the copy is complete: a few seconds, while the servers can be reached. */
    get ageMs(): number;
    /**
     * Waits until something has changed since the last call, and returns the revision; `undefined` once the mirror is closed.
     *
     * If no server answers, it ends with `NotApplied`. The mirror keeps what it has, and continues when one does.
     * @returns {Promise<bigint | undefined>}
     */
    changed(): Promise<bigint | undefined>;
    /** Stops updating the copy. */
    close(): void;
}
