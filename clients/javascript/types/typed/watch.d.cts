export { TypedWatch };
export type ChangedKey<K> = {
    /**
     * The key.
     */
    key: K;
    /**
     * The revision of the change.
     */
    revision: bigint;
    /**
     * When the key expires, by the cluster's clock, in milliseconds since 1970.
     */
    expiresAtMs?: number;
    /**
     * Set if the key or value is of another type. Reading `key` or `value` then throws
     * it, so check `error` first to skip such a change and keep watching.
     */
    error?: import("../errors.cjs").DecodeError;
};
export type NewValue<V> = {
    /**
     * `put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed.
     */
    kind: "put" | "extended";
    /**
     * The value after the change.
     */
    value: V;
};
export type Removal = {
    /**
     * The key is gone.
     */
    kind: "deleted" | "expired";
    /**
     * A key that is gone has no value.
     */
    value: undefined;
};
export type TypedChange<K, V> = ChangedKey<K> & (NewValue<V> | Removal);
export type OwnTypedChanges<K, V> = {
    /**
     * The changes, in order.
     */
    changes: TypedChange<K, V>[];
};
export type TypedChanges<K, V> = Omit<import("../watch/watch.cjs").Changes, "changes"> & OwnTypedChanges<K, V>;
/**
 * The changes of a typed map, for `for await`. If no server answers in time, the loop ends with `NotApplied`. Another loop over the same
 * watch continues where it was. A signal, or closing the client, ends the loop without an error.
 * @template K, V
 */
declare class TypedWatch<K, V> {
    #private;
    /** @param {import("../watch/watching.cjs").Watching} watching @param {import("./coding.cjs").Coding<K, V>} coding */
    constructor(watching: import("../watch/watching.cjs").Watching, coding: import("./coding.cjs").Coding<K, V>);
    /** Nothing is missing up to this revision. It also rises while nothing changes. */
    get revision(): bigint;
    /** Waits for the next batch of changes. @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
    next(): Promise<IteratorResult<TypedChanges<K, V>, void>>;
    /** Ends the watch, as `break` does. @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
    return(): Promise<IteratorResult<TypedChanges<K, V>, void>>;
    /** Continues after the last batch that the watch has returned. */
    [Symbol.asyncIterator](): this;
}
