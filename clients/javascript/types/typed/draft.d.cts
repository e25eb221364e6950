export { draft };
export { refuseNested };
export { unchanged };
export type Entry = import("../data.cjs").Entry;
/** The function could not wait for such a call, and would start it again at each conflict. @param {string} call */
declare function refuseNested(call: string): void;
/**
 * Runs the function, and returns its result and the operations that write what it changed.
 * @template K, V, R
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {Map<K, string>} keys with their stored form
 * @param {(Entry | undefined)[]} entries one for each key
 * @param {(values: Map<K, V>) => R} change
 */
declare function draft<K, V, R>(coding: import("./coding.cjs").Coding<K, V>, keys: Map<K, string>, entries: (Entry | undefined)[], change: (values: Map<K, V>) => R): {
    result: R;
    operations: object[];
};
/**
 * The conditions that hold while the keys are unchanged. A new expiry keeps the revision, so it needs conditions of its own.
 * @param {string[]} keys as they are stored
 * @param {(Entry | undefined)[]} entries one for each key
 */
declare function unchanged(keys: string[], entries: (Entry | undefined)[]): {
    revisions: import("../data.cjs").Condition[];
    expiries: {
        key: string;
        expiresAtMs: string;
    }[];
};
