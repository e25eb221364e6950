export { TypedWatch };
export type TypedChange<K, V> = {
    key: K;
    revision: bigint;
    expiresAtMs?: number;
    error?: import("../errors.cjs").DecodeError;
} & ({
    kind: "put" | "extended";
    value: V;
} | {
    kind: "deleted" | "expired";
    value: undefined;
});
export type TypedChanges<K, V> = Omit<import("../watch.cjs").Changes, "changes"> & {
    changes: TypedChange<K, V>[];
};
/**
 * The changes of a typed map, for `for await`. If no server answers in time, the loop ends with `NotApplied`. Another loop over the same
 * watch continues where it was.
 * @template K, V
 */
declare class TypedWatch<K, V> {
    #private;
    /** @param {import("../watching.cjs").Watching} watching @param {import("./coding.cjs").Coding<K, V>} coding */
    constructor(watching: import("../watching.cjs").Watching, coding: import("./coding.cjs").Coding<K, V>);
    /** Nothing is missing up to this revision. It also rises while nothing changes. */
    get revision(): bigint;
    /** @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
    next(): Promise<IteratorResult<TypedChanges<K, V>, void>>;
    /** Ends the watch, as `break` does. @returns {Promise<IteratorResult<TypedChanges<K, V>, void>>} */
    return(): Promise<IteratorResult<TypedChanges<K, V>, void>>;
    [Symbol.asyncIterator](): this;
}
