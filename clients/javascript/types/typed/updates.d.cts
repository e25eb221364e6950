export { endsSeries };
export { transact };
export type CallOptions = import("../client.cjs").CallOptions;
export type Entry = import("../data.cjs").Entry;
export type Source = {
    client: import("../client.cjs").Client;
    /**
     * Those of the client, whose type needs Node's.
     */
    calls: {
        get(key: string, options: CallOptions): Promise<any>;
    };
    /**
     * A client for the current cluster only.
     */
    pin: () => {
        client: import("../client.cjs").Client;
        home: {
            isLeft: boolean;
        };
    };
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
 * @property {{ get(key: string, options: CallOptions): Promise<any> }} calls Those of the client, whose type needs Node's.
 * @property {() => { client: import("../client.cjs").Client, home: { isLeft: boolean } }} pin A client for the current cluster only.
 * @property {string} name
 * @property {number} timeoutMs
 * @property {import("./key-turns.cjs").KeyTurns} turns
 */
/**
 * Whether a call pauses after this many conflicts. It makes 2 attempts in a row, then 3, then 4. An attempt that follows a conflict at
 * once needs no read, so it beats new calls, and a longer series beats shorter ones.
 * @param {number} conflicts
 */
declare function endsSeries(conflicts: number): boolean;
/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {CallOptions} options
 * @returns {Promise<R>}
 */
declare function transact<K, V, R>({ client, pin, name, turns, timeoutMs: defaultMs }: Source, coding: import("./coding.cjs").Coding<K, V>, named: K[], change: (values: Map<K, V>) => R, options: CallOptions): Promise<R>;
