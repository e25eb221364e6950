export { TypedMirror };
/**
 * A copy of a typed map in memory, which is kept up to date until `close()`. Until then, it keeps the process running. Reads use no network,
 * and never return an entry that has expired.
 *
 * After an error, the mirror prints one warning with the code `RAFTMAP_MIRROR`, and keeps trying. While the servers are out of reach, reads
 * return the copy, and `ageMs` grows. While they refuse the client, or belong to another cluster, reads throw that error.
 *
 * Each read decodes its value anew: a change to the result does not change the copy, and a value of another type fails only its own reads.
 * @template K, V
 */
declare class TypedMirror<K, V> {
    #private;
    /** @param {import("../watch/mirror.cjs").Mirror} mirror @param {import("./coding.cjs").Coding<K, V>} coding */
    constructor(mirror: import("../watch/mirror.cjs").Mirror, coding: import("./coding.cjs").Coding<K, V>);
    /** Returns the value of a key, or `undefined` if the key does not exist. @param {K} key @returns {V | undefined} */
    get(key: K): V | undefined;
    /** Returns whether a key exists. @param {K} key */
    has(key: K): boolean;
    /** Returns the keys, in order. @returns {K[]} */
    keys(): K[];
    /** Returns the keys with their values, in order. @returns {[K, V][]} */
    entries(): [K, V][];
    /** Iterates over the keys with their values, in order. @returns {Iterator<[K, V]>} */
    [Symbol.iterator](): Iterator<[K, V]>;
    /** The revision of the last change in this copy. */
    get revision(): bigint;
    /** The time since a server last confirmed that the copy is complete: a few seconds, while the servers can be reached. */
    get ageMs(): number;
    /**
     * Waits until something has changed since the last call, and returns the revision; `undefined` once the mirror is closed.
     *
     * If no server responds, or the servers refuse the client, it fails with `NotApplied`. The mirror keeps trying.
     */
    changed(): Promise<bigint | undefined>;
    /** Stops updating the copy. */
    close(): void;
}
