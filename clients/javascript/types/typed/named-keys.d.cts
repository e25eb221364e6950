export { transactNamed };
export type Slot = import("./slot.cjs").Slot;
/** @typedef {import("./slot.cjs").Slot} Slot */
/**
 * @template K, V, R
 * @param {import("./map.cjs").Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {readonly K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {import("../client.cjs").PutOptions} options
 * @returns {Promise<R>}
 */
declare function transactNamed<K, V, R>({ calls, name }: import("./map.cjs").Source, coding: import("./coding.cjs").Coding<K, V>, named: readonly K[], change: (values: Map<K, V>) => R, { ttlMs, timeoutMs, attemptTimeoutMs, signal }: import("../client.cjs").PutOptions): Promise<R>;
