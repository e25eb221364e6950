export { Transaction };
export { transactMaps };
import { Scan } from "../scan.cjs";
import { TypedMap } from "./map.cjs";
export type Given<T> = [T][T extends unknown ? 0 : never];
export type KeyRange<K> = import("./coding.cjs").KeyRange<Given<K>>;
export type Order = {
    limit?: number;
    reverse?: boolean;
};
/**
 * Reads and writes keys and ranges of typed maps. Reads see one consistent state, and the transaction's own writes. Writes are sent together
 * after the function has returned.
 *
 * Await every call that returns a promise. If the function returns before such a call ends, as with `items.forEach(async ...)`, the transaction
 * fails with a `TypeError` and writes nothing.
 */
declare class Transaction {
    #private;
    /** @param {import("./attempt.cjs").Attempt} attempt @param {unknown} queues what all maps with the same connections share */
    constructor(attempt: import("./attempt.cjs").Attempt, queues: unknown);
    /**
     * Returns the value of a key, or `undefined` if the key does not exist. If you change the value in place, it is written.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @returns {Promise<V | undefined>}
     */
    get<K, V>(map: TypedMap<K, V>, key: Given<K>): Promise<V | undefined>;
    /**
     * Returns the values of several keys, with one request.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {readonly Given<K>[]} keys
     * @returns {Promise<(V | undefined)[]>}
     */
    getMany<K, V>(map: TypedMap<K, V>, keys: readonly Given<K>[]): Promise<(V | undefined)[]>;
    /**
     * Returns whether a key exists, with any value.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @returns {Promise<boolean>}
     */
    has<K, V>(map: TypedMap<K, V>, key: Given<K>): Promise<boolean>;
    /**
     * Returns the keys, like `entries`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K> & Order} [options]
     * @returns {Scan<K>}
     */
    keys<K, V>(map: TypedMap<K, V>, options?: KeyRange<K> & Order): Scan<K>;
    /**
     * Returns the values, like `entries`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K> & Order} [options]
     * @returns {Scan<V>}
     */
    values<K, V>(map: TypedMap<K, V>, options?: KeyRange<K> & Order): Scan<V>;
    /**
     * Returns the keys with their values, in key order. Each value is as from `get`. The transaction commits only if no key has come, gone or
     * changed in the part that it has read. `await` returns an array. `for await` loads a page at a time, and skips keys that its body inserts
     * or deletes. The commit depends on each page that was loaded, so prefer `limit` to `break`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K> & Order} [options]
     * @returns {Scan<[K, V]>}
     */
    entries<K, V>(map: TypedMap<K, V>, options?: KeyRange<K> & Order): Scan<[K, V]>;
    /**
     * Returns some keys with their values, like `entries`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K>} range
     * @param {Order} [options]
     * @returns {Scan<[K, V]>}
     */
    range<K, V>(map: TypedMap<K, V>, range: KeyRange<K>, options?: Order): Scan<[K, V]>;
    /**
     * Calls a function for each entry, like a loop over `entries`. If it returns a promise, the next entry waits for that.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {(value: V, key: K) => unknown} visit
     * @param {KeyRange<K> & Order} [options]
     * @returns {Promise<void>}
     */
    forEach<K, V>(map: TypedMap<K, V>, visit: (value: V, key: K) => unknown, options?: KeyRange<K> & Order): Promise<void>;
    /**
     * Returns the number of keys in a map or in a range, but at most `limit`. Without a limit, the commit depends only on that number.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K> & { limit?: number }} [options]
     * @returns {Promise<number>}
     */
    size<K, V>(map: TypedMap<K, V>, options?: KeyRange<K> & {
        limit?: number;
    }): Promise<number>;
    /**
     * Sets a key to the value as it is now. If the transaction has read the key, it keeps its expiry unless `ttlMs` is given, and the fields
     * that the map's type does not know. An object that was read from another key brings its own unknown fields instead.
     *
     * If you change the object afterwards, set it again. A change that would be lost fails the transaction with a `TypeError`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @param {Given<V>} value
     * @param {{ ttlMs?: number }} [options]
     */
    set<K, V>(map: TypedMap<K, V>, key: Given<K>, value: Given<V>, options?: {
        ttlMs?: number;
    }): void;
    /**
     * Sets a key to exactly this value. Unlike `set`, it keeps no unknown fields and no expiry.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @param {Given<V>} value
     * @param {{ ttlMs?: number }} [options]
     */
    replace<K, V>(map: TypedMap<K, V>, key: Given<K>, value: Given<V>, options?: {
        ttlMs?: number;
    }): void;
    /**
     * Moves a value, with its unknown fields and its expiry, and returns whether `key` existed. It replaces what `target` has at `targetKey`.
     * If the type of `target` cannot read the value, the transaction fails with a `DecodeError`.
     * @template K, V, L, W
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @param {TypedMap<L, W>} target
     * @param {Given<L>} targetKey
     * @returns {Promise<boolean>}
     */
    move<K, V, L, W>(map: TypedMap<K, V>, key: Given<K>, target: TypedMap<L, W>, targetKey: Given<L>): Promise<boolean>;
    /** Deletes a key, if it exists. @template K, V @param {TypedMap<K, V>} map @param {Given<K>} key */
    delete<K, V>(map: TypedMap<K, V>, key: Given<K>): void;
    /**
     * Deletes the keys of a range, and returns their number. They must fit into one request, with the other writes.
     *
     * A range whose given bounds are all `undefined` causes a `TypeError`, as on the map. For all keys, pass `{}`.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {KeyRange<K>} range
     * @param {Order} [options]
     * @returns {Promise<number>}
     */
    deleteRange<K, V>(map: TypedMap<K, V>, range: KeyRange<K>, options?: Order): Promise<number>;
    /**
     * Adds to a whole number without reading it, so other writers cause no conflict. An absent key counts as 0, and the expiry stays.
     * The map must have no `codec`, and its `parse` does not check the sum. If the key holds no whole number, the transaction fails.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @param {number extends V ? number : V extends number ? number : never} amount
     */
    add<K, V>(map: TypedMap<K, V>, key: Given<K>, amount: number extends V ? number : V extends number ? number : never): void;
    /**
     * Lets a key expire `ttlMs` milliseconds after the commit, or never with `Infinity`. Returns whether the key exists.
     * @template K, V
     * @param {TypedMap<K, V>} map
     * @param {Given<K>} key
     * @param {number} ttlMs
     * @returns {Promise<boolean>}
     */
    expire<K, V>(map: TypedMap<K, V>, key: Given<K>, ttlMs: number): Promise<boolean>;
}
/**
 * @param {import("./store.cjs").Requests} calls
 * @param {string} call with its parameters, for errors
 * @param {any[]} given the function and the options
 * @param {import("./transactions.cjs").Fence} [fence]
 * @returns {Promise<unknown>}
 */
declare function transactMaps(calls: import("./store.cjs").Requests, call: string, given: any[], fence?: import("./transactions.cjs").Fence): Promise<unknown>;
