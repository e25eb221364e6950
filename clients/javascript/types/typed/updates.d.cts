export { transact };
export type Source = {
    client: import("../client.cjs").Client;
    /**
     * Those of the client.
     */
    calls: import("./store.cjs").Requests;
    name: string;
    timeoutMs: number;
    transact: (change: (tx: import("./tx.cjs").Transaction) => unknown, options?: import("../client.cjs").CallOptions) => Promise<any>;
};
/**
 * The map behind a typed map.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {import("./store.cjs").Requests} calls Those of the client.
 * @property {string} name
 * @property {number} timeoutMs
 * @property {(change: (tx: import("./tx.cjs").Transaction) => unknown, options?: import("../client.cjs").CallOptions) => Promise<any>} transact
 */
/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {import("../client.cjs").PutOptions} options
 * @returns {Promise<R>}
 */
declare function transact<K, V, R>({ calls, name, timeoutMs: defaultMs }: Source, coding: import("./coding.cjs").Coding<K, V>, named: K[], change: (values: Map<K, V>) => R, { ttlMs, timeoutMs, ...others }: import("../client.cjs").PutOptions): Promise<R>;
