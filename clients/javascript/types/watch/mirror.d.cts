export { Mirror };
export type Data = import("../data.cjs").Data;
export type Entry = import("../data.cjs").Entry;
export type Requests = import("./watching.cjs").Watcher & Pick<import("../typed/store.cjs").Requests, "answer" | "readCluster">;
/**
 * A copy of the entries under a prefix. It is kept up to date until `close()`. Until then, it keeps the process running. Reads use no
 * network, and never return an entry that has expired.
 *
 * After an error, the mirror prints one warning with the code `RAFTMAP_MIRROR`, and keeps trying. While the servers are out of reach, reads
 * return the copy, and `ageMs` grows. While they refuse the client, or belong to another cluster, reads throw that error.
 */
declare class Mirror {
    #private;
    /**
     * Returns a mirror once it is complete.
     * @internal
     * @param {Requests} calls
     * @param {import("./watch.cjs").Watch} watch
     * @param {{ timeoutMs: number, attemptTimeoutMs: number }} options
     */
    static load(calls: Requests, watch: import("./watch.cjs").Watch, options: {
        timeoutMs: number;
        attemptTimeoutMs: number;
    }): Promise<Mirror>;
    /** @param {Requests} calls @param {import("./watch.cjs").Watch} watch @param {{ timeoutMs: number, attemptTimeoutMs: number }} options */
    constructor(calls: Requests, watch: import("./watch.cjs").Watch, options: {
        timeoutMs: number;
        attemptTimeoutMs: number;
    });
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
     * If no server responds, or the servers refuse the client, it fails with `NotApplied`. The mirror keeps trying.
     * @returns {Promise<bigint | undefined>}
     */
    changed(): Promise<bigint | undefined>;
    /** Stops updating the copy. */
    close(): void;
}
