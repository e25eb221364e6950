export { TypedMap };
import { Scan } from "../scan.cjs";
import { TypedMirror } from "./mirror.cjs";
import { TypedWatch } from "./watch.cjs";
export type CallOptions = import("../client.cjs").CallOptions;
export type ReadOptions = import("../client.cjs").ReadOptions;
export type RangeOptions = Omit<import("../client.cjs").ScanOptions, "keysOnly">;
export type KeyRange<K> = import("./coding.cjs").KeyRange<K>;
export type Synchronous<R> = R extends PromiseLike<unknown> ? never : R;
/**
 * A map of the cluster with keys of the type `K` and values of the type `V`. It has the methods of `Map` as async calls, and keeps its keys
 * in order. A stored key or value of another type causes a `DecodeError`.
 * @template K, V
 */
declare class TypedMap<K, V> {
    #private;
    /** @param {import("./updates.cjs").Source} source @param {import("./coding.cjs").Coding<K, V>} coding */
    constructor(source: import("./updates.cjs").Source, coding: import("./coding.cjs").Coding<K, V>);
    /**
     * Returns the value of a key, or `undefined` if the key does not exist.
     * @param {K} key
     * @param {ReadOptions} [options]
     * @returns {Promise<V | undefined>}
     */
    get(key: K, options?: ReadOptions): Promise<V | undefined>;
    /** Returns whether a key exists, with any value. @param {K} key @param {ReadOptions} [options] */
    has(key: K, options?: ReadOptions): Promise<boolean>;
    /**
     * Sets a key. Without `ttlMs`, it does not expire, even if it did before.
     * @param {K} key
     * @param {V} value
     * @param {import("../client.cjs").PutOptions} [options]
     */
    set(key: K, value: V, options?: import("../client.cjs").PutOptions): Promise<void>;
    /** Deletes a key and returns whether it existed. @param {K} key @param {CallOptions} [options] */
    delete(key: K, options?: CallOptions): Promise<boolean>;
    /** Deletes all keys at once. @param {CallOptions} [options] */
    clear(options?: CallOptions): Promise<void>;
    /** Counts the keys, which reads all of them. @param {ReadOptions} [options] */
    size(options?: ReadOptions): Promise<number>;
    /** Returns the keys, like `entries`. @param {RangeOptions} [options] @returns {Scan<K>} */
    keys(options?: RangeOptions): Scan<K>;
    /** Returns the values, like `entries`. @param {RangeOptions} [options] @returns {Scan<V>} */
    values(options?: RangeOptions): Scan<V>;
    /**
     * Returns the keys with their values, in key order and all at one revision. `for await` loads a page at a time; `await` returns an array.
     * @param {RangeOptions} [options]
     * @returns {Scan<[K, V]>}
     */
    entries(options?: RangeOptions): Scan<[K, V]>;
    /** Returns some keys with their values, like `entries`. @param {KeyRange<K>} range @param {RangeOptions} [options] @returns {Scan<[K, V]>} */
    range(range: KeyRange<K>, options?: RangeOptions): Scan<[K, V]>;
    /** @returns {AsyncGenerator<[K, V], void, undefined>} */
    [Symbol.asyncIterator](): AsyncGenerator<[K, V], void, undefined>;
    /**
     * Calls a function for each entry, in key order. If it returns a promise, the next entry waits for that.
     * @param {(value: V, key: K, map: TypedMap<K, V>) => unknown} visit
     * @param {RangeOptions} [options]
     */
    forEach(visit: (value: V, key: K, map: TypedMap<K, V>) => unknown, options?: RangeOptions): Promise<void>;
    /**
     * Replaces the value of a key with what a function makes of it, and returns the new value. This is atomic, and applied once. The key keeps
     * its expiry.
     * @param {K} key
     * @param {(value: V | undefined) => V} change It runs again after a conflict, and must not be async.
     * @param {CallOptions} [options]
     * @returns {Promise<V>}
     */
    update(key: K, change: (value: V | undefined) => V, options?: CallOptions): Promise<V>;
    /**
     * Passes a `Map` with those of the keys that exist to a function, writes what the function has changed in it, and returns its result. This
     * is atomic, and applied once. The keys keep their expiry. If the function throws, nothing is written.
     * @template R
     * @param {readonly K[]} keys
     * @param {(values: Map<K, V>) => Synchronous<R>} change It runs again after a conflict, and must not be async.
     * @param {CallOptions} [options]
     * @returns {Promise<R>}
     */
    transact<R>(keys: readonly K[], change: (values: Map<K, V>) => Synchronous<R>, options?: CallOptions): Promise<R>;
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
