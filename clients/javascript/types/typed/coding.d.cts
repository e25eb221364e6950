export { Coding };
export { synchronous };
import { encodeRange, keyTypeOf, showKey } from "./keys.cjs";
export type Bytes = import("../data.cjs").Bytes;
export type Entry = import("../data.cjs").Entry;
export type FirstParts<K> = import("./keys.cjs").FirstParts<K>;
export type Codec<V> = {
    /**
     * Returns what to store. A string is stored as UTF-8. It throws for a value of another type.
     */
    encode: (value: V) => string | Uint8Array;
    /**
     * Returns the value of stored bytes. It throws for a value of another type.
     */
    decode: (stored: Bytes) => V;
};
export type TypedOptions<V> = {
    /**
     * Checks each value that is read or written. It returns the value, or throws. A write stores its result,
     * so a field that it strips is not stored, and a default is. If that result cannot be stored, or would be read back as another value, the
     * write stores the value as you gave it. So convert values other than those of `Date` and `Temporal` in a `codec`.
     */
    parse?: (value: unknown) => V;
    /**
     * How values are stored: as JSON by default.
     */
    codec?: Codec<V>;
};
export type KeyRange<K> = {
    /**
     * The first key, inclusive.
     */
    start?: K | FirstParts<K>;
    /**
     * The keys after this one. With `reverse`, pass the last key as `end` instead.
     */
    after?: K | FirstParts<K>;
    /**
     * The keys before this one.
     */
    end?: K | FirstParts<K>;
    /**
     * The keys that begin with this.
     */
    prefix?: K extends string ? string : K extends Uint8Array ? Uint8Array : FirstParts<K>;
};
export type Opened<V> = {
    value: V;
    stored: Bytes;
    before: Bytes | undefined;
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
    /** Whether `===` tells if two keys are the same. */
    hasPlainKeys: boolean;
    /** @param {string} map @param {TypedOptions<V> & { keys?: Parameters<typeof keyTypeOf>[0] }} options */
    constructor(map: string, { keys, codec, parse }: TypedOptions<V> & {
        keys?: Parameters<typeof keyTypeOf>[0];
    });
    /** Whether both make the same of a stored value. @param {Coding<any, any>} other */
    isLike(other: Coding<any, any>): boolean;
    /** Whether the values can be whole numbers in JSON. `parse` need not accept each one. @param {number} amount */
    holdsIntegers(amount: number): boolean;
    /** Some keys and their map, for messages. @param {unknown[]} keys */
    describe(keys: unknown[]): string;
    /** @param {K} key */
    encodeKey(key: K): import("../data.cjs").Data;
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
    /** Decodes a value that may be changed and written back. @param {K} key @param {Bytes} stored @returns {Opened<V>} */
    open(key: K, stored: Bytes): Opened<V>;
    /** Whether a value was changed in place. @param {Opened<V>} opened */
    hasChanged({ value, before }: Opened<V>): boolean;
    /** Text that differs after a change in place. It does not depend on `parse`, which may generate a default. @param {V} value */
    fingerprint(value: V): string | undefined;
    /** The path of a stored field that the type does not know. @param {Opened<V>} opened */
    unknownField({ stored, before }: Opened<V>): string | undefined;
    /**
     * Encodes a value that replaces another, and keeps what the type does not know of that one. Also returns the value as `parse` made it.
     * @param {K} key
     * @param {V} value
     * @param {Opened<V> | undefined} opened
     * @returns {{ value: V, bytes: Bytes }}
     */
    rewrite(key: K, value: V, opened: Opened<V> | undefined): {
        value: V;
        bytes: Bytes;
    };
    /**
     * @param {K} key
     * @param {Opened<V>} opened
     * @param {Bytes} after the new value, encoded
     * @param {Coding<any, any>} reader the type that has opened the value
     * @returns {Bytes}
     */
    merge(key: K, { stored, before }: Opened<V>, after: Bytes, reader?: Coding<any, any>): Bytes;
    /** @param {Entry} entry @returns {[K, V]} */
    decodeEntry(entry: Entry): [K, V];
}
