export { TypedMap };
import { Scan } from "../scan.cjs";
import { TypedMirror } from "./mirror.cjs";
import { TypedWatch } from "./watch.cjs";
export type CallOptions = import("../client.cjs").CallOptions;
export type PutOptions = import("../client.cjs").PutOptions;
export type ReadOptions = import("../client.cjs").ReadOptions;
export type RangeOptions = Omit<import("../client.cjs").ScanOptions, "keysOnly">;
export type KeyRange<K> = import("./coding.cjs").KeyRange<K>;
export type LoopOptions<K> = KeyRange<K> & RangeOptions;
export type Synchronous<R> = R extends PromiseLike<unknown> ? never : R;
export type Source = {
    client: import("../client.cjs").Client;
    /**
     * Those of the client.
     */
    calls: import("./store.cjs").Requests;
    name: string;
    transact: (change: (tx: import("./tx.cjs").Transaction) => unknown, options?: CallOptions) => Promise<any>;
};
/**
 * A map of the cluster with keys of the type `K` and values of the type `V`. It has the methods of `Map` as async calls, and keeps its keys
 * in order. A stored key or value of another type causes a `DecodeError`.
 *
 * An argument in the wrong place or of the wrong type causes a `TypeError`. The empty key cannot be set, and reads as absent.
 * @template K, V
 */
declare class TypedMap<K, V> {
    #private;
    /** @param {Source} source @param {import("./coding.cjs").Coding<K, V>} coding */
    constructor(source: Source, coding: import("./coding.cjs").Coding<K, V>);
    /** For transactions. @internal @template K, V @param {TypedMap<K, V>} map */
    static partsOf<K, V>(map: TypedMap<K, V>): {
        source: Source;
        coding: import("./coding.cjs").Coding<K, V>;
    };
    /**
     * Returns the same map, but its gets, loops and counts read the copy of one server, without asking the leader. They can miss recent writes
     * of other clients, but none that was acknowledged to this one. Updates and transactions stay linearizable.
     * @returns {TypedMap<K, V>}
     */
    stale(): TypedMap<K, V>;
    /**
     * Returns the value of a key, or `undefined` if the key does not exist.
     * @param {K} key
     * @param {ReadOptions} [options]
     * @returns {Promise<V | undefined>}
     */
    get(key: K, options?: ReadOptions): Promise<V | undefined>;
    /**
     * Returns the values of several keys, all at one revision: for each key its value, or `undefined` if the key does not exist.
     * @param {readonly K[]} keys
     * @param {ReadOptions} [options]
     * @returns {Promise<(V | undefined)[]>}
     */
    getMany(keys: readonly K[], options?: ReadOptions): Promise<(V | undefined)[]>;
    /** Returns whether a key exists, with any value. @param {K} key @param {ReadOptions} [options] */
    has(key: K, options?: ReadOptions): Promise<boolean>;
    /**
     * Sets a key. Without `ttlMs`, it does not expire, even if it did before.
     * @param {K} key
     * @param {V} value
     * @param {PutOptions} [options]
     */
    set(key: K, value: V, options?: PutOptions): Promise<void>;
    /**
     * Sets several keys in one atomic step, like `set`.
     * @param {Iterable<readonly [K, V]>} entries A `Map` or other pairs, such as the result of `Object.entries`.
     * @param {PutOptions} [options]
     */
    setMany(entries: Iterable<readonly [K, V]>, options?: PutOptions): Promise<void>;
    /**
     * Sets a key unless it exists, and returns whether it did. An existing key keeps its value and its expiry.
     * @param {K} key
     * @param {V} value
     * @param {PutOptions} [options]
     */
    setIfAbsent(key: K, value: V, options?: PutOptions): Promise<boolean>;
    /** Deletes a key and returns whether it existed. @param {K} key @param {CallOptions} [options] */
    delete(key: K, options?: CallOptions): Promise<boolean>;
    /**
     * Deletes the keys of a range in one atomic step, and returns their number. A range that does not fit into one request, by default 10,000
     * keys, fails with the code `TOO_LARGE`, and nothing is deleted: pass a `limit`, and repeat the call until it returns 0. For all keys, use
     * `clear`.
     * @param {KeyRange<K>} range
     * @param {CallOptions & { limit?: number, reverse?: boolean }} [options]
     * @returns {Promise<number>}
     */
    deleteRange(range: KeyRange<K>, options?: CallOptions & {
        limit?: number;
        reverse?: boolean;
    }): Promise<number>;
    /** Deletes all keys at once. @param {CallOptions} [options] */
    clear(options?: CallOptions): Promise<void>;
    /**
     * Returns the number of keys in the map or in a range, but at most `limit`.
     * @param {KeyRange<K> & ReadOptions & { limit?: number }} [options]
     */
    size(options?: KeyRange<K> & ReadOptions & {
        limit?: number;
    }): Promise<number>;
    /** Returns the keys, like `entries`. @param {LoopOptions<K>} [options] @returns {Scan<K>} */
    keys(options?: LoopOptions<K>): Scan<K>;
    /** Returns the values, like `entries`. @param {LoopOptions<K>} [options] @returns {Scan<V>} */
    values(options?: LoopOptions<K>): Scan<V>;
    /**
     * Returns the keys with their values, in key order and all at one revision. `for await` loads a page at a time; `await` returns an array.
     * @param {LoopOptions<K>} [options]
     * @returns {Scan<[K, V]>}
     */
    entries(options?: LoopOptions<K>): Scan<[K, V]>;
    /** Returns some keys with their values, like `entries`. @param {KeyRange<K>} range @param {RangeOptions} [options] @returns {Scan<[K, V]>} */
    range(range: KeyRange<K>, options?: RangeOptions): Scan<[K, V]>;
    /** Iterates over the keys with their values, like `entries`. @returns {AsyncGenerator<[K, V], void, undefined>} */
    [Symbol.asyncIterator](): AsyncGenerator<[K, V], void, undefined>;
    /**
     * Calls a function for each entry, in key order. If it returns a promise, the next entry waits for that.
     * @param {(value: V, key: K, map: TypedMap<K, V>) => unknown} visit
     * @param {LoopOptions<K>} [options]
     */
    forEach(visit: (value: V, key: K, map: TypedMap<K, V>) => unknown, options?: LoopOptions<K>): Promise<void>;
    /**
     * Replaces the value of a key with what a function makes of it, and returns the new value. This is atomic, and applied once. The key keeps
     * the fields that the map's type does not know, and its expiry unless `ttlMs` is given; `Infinity` removes it. If the client cannot keep such
     * a field, the call fails with a `TypeError`.
     *
     * Concurrent updates of one key share a commit if they use the same client, and the timeout includes the wait for the others. Each function
     * still runs with its caller's `AsyncLocalStorage`. If it throws, nothing is written, and the call rejects with that error.
     * @param {K} key
     * @param {(value: V | undefined) => V} change It runs again after a conflict. It must not be async, or call `update` or `transact`.
     * @param {PutOptions} [options]
     * @returns {Promise<V>}
     */
    update(key: K, change: (value: V | undefined) => V, options?: PutOptions): Promise<V>;
    /**
     * Passes a `Map` with those of the keys that exist to a function, writes what the function has changed in it, and returns its result. This
     * is atomic, and applied once. If the function throws, nothing is written.
     *
     * Calls of one client queue for each key. This call counts as writing all its keys, so use `client.transact` if many calls only read a key.
     * @template R
     * @param {readonly K[]} keys
     * @param {(values: Map<K, V>) => Synchronous<R>} change It runs again after a conflict. It must not be async, call `update` or `transact`, or
     *   set a key that is not in `keys`.
     * @param {PutOptions} [options] `ttlMs` is for each key that the function sets or changes. Without it, the keys keep their expiry.
     * @returns {Promise<R>}
     */
    transact<R>(keys: readonly K[], change: (values: Map<K, V>) => Synchronous<R>, options?: PutOptions): Promise<R>;
    /**
     * Returns in how many milliseconds a key expires, by the cluster's clock: `Infinity` if never, and `undefined` if the key does not exist.
     * @param {K} key
     * @param {CallOptions} [options]
     * @returns {Promise<number | undefined>}
     */
    ttlMs(key: K, options?: CallOptions): Promise<number | undefined>;
    /**
     * Lets a key expire `ttlMs` milliseconds from now, or never with `Infinity`. Returns whether the key exists.
     * @param {K} key
     * @param {number} ttlMs
     * @param {CallOptions} [options]
     */
    expire(key: K, ttlMs: number, options?: CallOptions): Promise<boolean>;
    /**
     * Returns the entries, then every change to them: `for await (const { changes } of map.watch())`.
     * @param {KeyRange<K>} [range] All keys by default.
     * @param {Omit<import("../client.cjs").WatchOptions, "keysOnly">} [options]
     * @returns {TypedWatch<K, V>}
     */
    watch(range?: KeyRange<K>, options?: Omit<import("../client.cjs").WatchOptions, "keysOnly">): TypedWatch<K, V>;
    /**
     * Keeps a copy of the entries in memory. Returns once it is complete.
     * @param {KeyRange<K>} [range] All keys by default.
     * @param {{ timeoutMs?: number }} [options]
     * @returns {Promise<TypedMirror<K, V>>}
     */
    mirror(range?: KeyRange<K>, options?: {
        timeoutMs?: number;
    }): Promise<TypedMirror<K, V>>;
}
