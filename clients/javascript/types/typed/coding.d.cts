export { Coding };
export { synchronous };
import { KEY_TYPES } from "./keys.cjs";
export type Bytes = import("../data.cjs").Bytes;
export type Entry = import("../data.cjs").Entry;
export type Codec<V> = {
    /**
     * A string is stored as UTF-8.
     */
    encode: (value: V) => string | Uint8Array;
    decode: (stored: Bytes) => V;
};
export type TypedOptions<V> = {
    /**
     * Checks each value that is read or written. It returns the value, or throws.
     */
    parse?: (value: unknown) => V;
    /**
     * How values are stored: as JSON by default.
     */
    codec?: Codec<V>;
};
export type KeyRange<K> = {
    /**
     * The first key.
     */
    start?: K;
    /**
     * The keys after this one.
     */
    after?: K;
    /**
     * The keys before this one.
     */
    end?: K;
    /**
     * The keys that begin with this.
     */
    prefix?: K extends string ? string : never;
};
/**
 * Returns what a function of the user has returned, unless that is a promise.
 * @template T
 * @param {T} result
 * @param {string} name
 */
declare function synchronous<T>(result: T, name: string): T;
/** @template K, V */
declare class Coding<K, V> {
    #private;
    /** @param {string} map @param {TypedOptions<V> & { keys?: keyof typeof KEY_TYPES }} options */
    constructor(map: string, { keys, codec, parse }: TypedOptions<V> & {
        keys?: keyof typeof KEY_TYPES;
    });
    /** Some keys and their map, for messages. @param {unknown[]} keys */
    describe(keys: unknown[]): string;
    /** @param {K} key */
    encodeKey(key: K): string;
    /** @param {{ key: Bytes }} entry @returns {K} */
    decodeKey({ key }: {
        key: Bytes;
    }): K;
    /** @param {KeyRange<K>} range @returns {import("../data.cjs").Range} */
    encodeRange(range: KeyRange<K>): import("../data.cjs").Range;
    /** @param {K} key @param {V} value @returns {Bytes} */
    encodeValue(key: K, value: V): Bytes;
    /** @param {K} key @param {{ value: Bytes }} entry @returns {V} */
    decodeValue(key: K, entry: {
        value: Bytes;
    }): V;
    /** @param {Entry} entry @returns {[K, V]} */
    decodeEntry(entry: Entry): [K, V];
}
