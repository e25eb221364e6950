export { pauseAfter };
export { transact };
export type CallOptions = import("../client.cjs").CallOptions;
export type Entry = import("../data.cjs").Entry;
export type Source = {
    client: import("../client.cjs").Client;
    name: string;
    timeoutMs: number;
    turns: import("./key-turns.cjs").KeyTurns;
};
/** @typedef {import("../client.cjs").CallOptions} CallOptions */
/** @typedef {import("../data.cjs").Entry} Entry */
/**
 * The map behind a typed map, and what the typed maps of one client share.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {string} name
 * @property {number} timeoutMs
 * @property {import("./key-turns.cjs").KeyTurns} turns
 */
/**
 * How long to pause after a conflict. With 0, the call continues at once with the entries that its transaction returned.
 * @param {number} conflicts
 * @param {number} ageMs
 * @param {number} chance from 0 to 1
 */
declare const pauseAfter: (conflicts: number, ageMs: number, chance: number) => number;
/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {CallOptions} options
 * @returns {Promise<R>}
 */
declare function transact<K, V, R>({ client, name, turns, timeoutMs: defaultMs }: Source, coding: import("./coding.cjs").Coding<K, V>, named: K[], change: (values: Map<K, V>) => R, options: CallOptions): Promise<R>;
