export { CALL_OPTIONS };
export { READ_OPTIONS };
export { absent };
export { add };
export { del };
export { Entry };
export { entryIn };
export { exists };
export { extend };
export { freshness };
export { get };
export { hasRevision };
export { hasValue };
export { keyMessage };
export { present };
export { put };
export { putMessage };
export { rangeMessage };
export { refuseAfterInReverse };
export { toBytes };
export type Data = string | Uint8Array;
export type Bytes = typeof globalThis extends {
    Buffer: {
        from(text: string): infer B;
    };
} ? B : Uint8Array;
/**
 * A key or a value: text, which is stored as UTF-8, or bytes.
 * @typedef {string | Uint8Array} Data
 */
/**
 * A `Buffer`. TypeScript projects without the types of Node.js see it as a `Uint8Array`.
 * @typedef {typeof globalThis extends { Buffer: { from(text: string): infer B } } ? B : Uint8Array} Bytes
 */
/**
 * @param {Data} data
 * @param {string} what
 * @returns {Bytes}
 */
declare function toBytes(data: Data, what: string): Bytes;
/** @param {Data} key */
declare const keyMessage: (key: Data) => string;
/** What all calls take. */
declare const CALL_OPTIONS: string[];
declare const READ_OPTIONS: string[];
/** @param {import("./client.cjs").ReadOptions} options @returns {{ consistency?: string, minRevision?: string, [mark: symbol]: true }} */
declare function freshness(options: import("./client.cjs").ReadOptions): {
    consistency?: string;
    minRevision?: string;
    [mark: symbol]: true;
};
export type EntryMessage = {
    key: string;
    value?: string;
    revision: string;
    expiresAtMs?: string;
};
/** @typedef {{ key: string, value?: string, revision: string, expiresAtMs?: string }} EntryMessage */
/** A key with its value. */
declare class Entry {
    /** The key, as it is stored. @type {Bytes} */
    key: Bytes;
    /** The value, as it is stored. Empty with `keysOnly`. @type {Bytes} */
    value: Bytes;
    /** The revision of the write that set the value. */
    revision: bigint;
    /** When the key expires, by the cluster's clock, in milliseconds since 1970. Missing if it does not expire. @type {number | undefined} */
    expiresAtMs: number | undefined;
    /** @param {EntryMessage} message */
    constructor({ key, value, revision, expiresAtMs }: EntryMessage);
    /** The key as text. */
    get keyText(): string;
    /** The value as text. */
    get valueText(): string;
    /** For `JSON.stringify`: key and value as text. Those that are no text are in `keyBase64` and `valueBase64`. */
    toJSON(): {
        revision: string | number;
        expiresAtMs: number | undefined;
    };
}
/** @param {{ entry?: EntryMessage }} result */
declare const entryIn: ({ entry }: {
    entry?: EntryMessage;
}) => Entry | undefined;
export type NewEntry = {
    /**
     * The key to set.
     */
    key: Data;
    /**
     * Its new value.
     */
    value: Data;
    /**
     * After how many milliseconds the key expires. Without it, the key does not expire.
     */
    ttlMs?: number;
};
/** @param {NewEntry} entry */
declare function putMessage(entry: NewEntry): {
    ttlMs?: undefined;
    key: string;
    value: string;
} | {
    ttlMs: string;
    key: string;
    value: string;
};
export type Condition = {
    key: string;
    exists?: boolean;
    revision?: string;
    value?: string;
};
/**
 * A condition of a transaction, from `absent`, `present`, `hasRevision` or `hasValue`.
 * @typedef {{ key: string, exists?: boolean, revision?: string, value?: string }} Condition
 */
/** The condition that a key does not exist. @param {Data} key @returns {Condition} */
declare function absent(key: Data): Condition;
/** The condition that a key exists, with any value. @param {Data} key @returns {Condition} */
declare function present(key: Data): Condition;
/** The earlier name of `present`. @deprecated Use `present`. @param {Data} key @returns {Condition} */
declare function exists(key: Data): Condition;
/**
 * The condition that a key was last set at this revision. With 0, the key must not exist.
 * @param {Data} key
 * @param {bigint | number} revision
 * @returns {Condition}
 */
declare function hasRevision(key: Data, revision: bigint | number): Condition;
/** The condition that a key has this value. @param {Data} key @param {Data} value @returns {Condition} */
declare function hasValue(key: Data, value: Data): Condition;
export type Operation = {
    put?: ReturnType<typeof putMessage>;
    delete?: string;
    get?: string;
    extend?: {
        key: string;
        ttlMs: string;
    };
    add?: {
        key: string;
        amount: string;
    };
};
/**
 * An operation of a transaction, from `put`, `del`, `get`, `extend` or `add`.
 * @typedef {object} Operation
 * @property {ReturnType<typeof putMessage>} [put]
 * @property {string} [delete]
 * @property {string} [get]
 * @property {{ key: string, ttlMs: string }} [extend]
 * @property {{ key: string, amount: string }} [add]
 */
/**
 * The operation that sets a key. Without `ttlMs`, the key does not expire.
 * @param {Data} key
 * @param {Data} value
 * @param {{ ttlMs?: number }} [options]
 * @returns {Operation}
 */
declare function put(key: Data, value: Data, options?: {
    ttlMs?: number;
}): Operation;
/**
 * The operation that lets a key expire `ttlMs` from now. Without it, the key does not expire. Value and revision stay.
 * @param {Data} key
 * @param {{ ttlMs?: number }} [options]
 * @returns {Operation}
 */
declare function extend(key: Data, options?: {
    ttlMs?: number;
}): Operation;
/**
 * The operation that adds to a whole number in decimal digits. A key that does not exist counts as 0. If the value is no number,
 * the transaction fails and changes nothing.
 * @param {Data} key
 * @param {bigint | number} amount
 * @returns {Operation}
 */
declare function add(key: Data, amount: bigint | number): Operation;
/** The operation that deletes a key. @param {Data} key @returns {Operation} */
declare function del(key: Data): Operation;
/** The operation that reads a key. @param {Data} key @returns {Operation} */
declare function get(key: Data): Operation;
export type Range = {
    /**
     * The keys that begin with this.
     */
    prefix?: Data;
    /**
     * The first key, inclusive.
     */
    start?: Data;
    /**
     * The keys after this one, to continue a scan. With `reverse`, pass the last key as `end` instead.
     */
    after?: Data;
    /**
     * The keys before this one.
     */
    end?: Data;
};
/**
 * The keys that have the prefix and lie between the bounds. What is left out does not limit them.
 * @typedef {object} Range
 * @property {Data} [prefix] The keys that begin with this.
 * @property {Data} [start] The first key, inclusive.
 * @property {Data} [after] The keys after this one, to continue a scan. With `reverse`, pass the last key as `end` instead.
 * @property {Data} [end] The keys before this one.
 */
/** @param {Data | Range} range a prefix or a range */
declare function rangeMessage(range: Data | Range): {
    start: string;
    end: string;
};
/** @param {unknown} range @param {boolean | undefined} reverse */
declare function refuseAfterInReverse(range: unknown, reverse: boolean | undefined): void;
