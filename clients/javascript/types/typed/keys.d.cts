export { KEY_TYPES };
export type Key = string | number | bigint;
export type KeyType<K> = {
    encode: (key: K) => string;
    decode: (stored: import("../data.cjs").Bytes) => K;
};
/** @type {{ string: KeyType<string>, number: KeyType<number>, bigint: KeyType<bigint> }} */
declare const KEY_TYPES: {
    string: KeyType<string>;
    number: KeyType<number>;
    bigint: KeyType<bigint>;
};
