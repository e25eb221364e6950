export { Client };
import { Scan, scanOf } from "./scan.cjs";
import { TypedMap } from "./typed/map.cjs";
import { Mirror } from "./watch/mirror.cjs";
import { Watching } from "./watch/watching.cjs";
export type Data = import("./data.cjs").Data;
export type Entry = import("./data.cjs").Entry;
export type Condition = import("./data.cjs").Condition;
export type Operation = import("./data.cjs").Operation;
export type NewEntry = import("./data.cjs").NewEntry;
export type Range = import("./data.cjs").Range;
export type LockOptions = import("./lock.cjs").LockOptions;
export type Parts = import("./typed/keys.cjs").Parts;
export type TypedOptions<V> = import("./typed/coding.cjs").TypedOptions<V>;
export type CallOptions = {
    /**
     * How long the call may take, with all its attempts. By default, the client's timeout.
     */
    timeoutMs?: number;
    /**
     * How long one server may take before another one is asked. Large writes and slow servers get more time.
     */
    attemptTimeoutMs?: number;
    /**
     * Ends the call. A write that was already sent may be applied all the same.
     */
    signal?: AbortSignal;
};
export type Credentials = {
    /**
     * The certificate of the CA that signed the servers' certificates, in PEM. Without it, connections do not
     * use TLS, which is only for servers that were started with `--insecure`.
     */
    ca?: string | Uint8Array;
    /**
     * The certificate of this client, in PEM.
     */
    certificate?: string | Uint8Array;
    /**
     * The private key of that certificate, in PEM.
     */
    key?: string | Uint8Array;
    /**
     * The token of a user, instead of a certificate.
     */
    token?: string;
    /**
     * The path of a file with that token, in UTF-8. The client reads it again for each new connection.
     */
    tokenFile?: string;
};
export type OwnOptions = {
    /**
     * How long a call may take, with all its attempts: 10,000 by default.
     */
    timeoutMs?: number;
    /**
     * How long one server may take before another one is asked: 2,000 by default.
     */
    attemptTimeoutMs?: number;
    /**
     * Whether to use the addresses that the members advertise: yes by default. The given endpoints remain in use
     * if those cannot be reached. Set it to `false` behind a proxy.
     */
    discover?: boolean;
    /**
     * The map to read and write. The default map has the name `""`.
     */
    map?: string;
};
export type ClientOptions = Credentials & OwnOptions;
export type OwnReadOptions = {
    /**
     * Read from any server, which may return old data. Otherwise, the read sees every earlier successful write.
     */
    stale?: boolean;
    /**
     * Read at this revision or a later one. With `stale`, this shows your own writes.
     */
    minRevision?: bigint | number;
};
export type ReadOptions = CallOptions & OwnReadOptions;
export type OwnScanOptions = {
    /**
     * The largest number of entries.
     */
    limit?: number;
    /**
     * Start with the last key.
     */
    reverse?: boolean;
    /**
     * Leave out the values.
     */
    keysOnly?: boolean;
    /**
     * If the server fails during a `for await` loop, continue after the last key, at a later revision.
     */
    resume?: boolean;
};
export type ScanOptions = ReadOptions & OwnScanOptions;
export type OwnPutOptions = {
    /**
     * After how many milliseconds the key expires. Without it, the key does not expire.
     */
    ttlMs?: number;
};
export type PutOptions = CallOptions & OwnPutOptions;
export type OwnWriteManyOptions = {
    /**
     * Return the replaced or deleted entries in `previous`.
     */
    returnPrevious?: boolean;
};
export type WriteManyOptions = CallOptions & OwnWriteManyOptions;
export type OwnTransactOptions = {
    /**
     * Wait until all conditions hold, for so long beyond the timeout. If they never do, `succeeded` is `false`. There
     * can be no `otherwise` then. If a signal comes when the operations have run already, the result is returned all the same.
     */
    waitMs?: number;
};
export type TransactOptions = CallOptions & OwnTransactOptions;
export type OperationResult = {
    /**
     * What a `get` or an `extend` found, or the sum of an `add`.
     */
    entry?: Entry;
    /**
     * Whether a `del` found the key.
     */
    deleted: boolean;
    /**
     * What a `put` or `del` replaced.
     */
    previous?: Entry;
};
export type TransactionResult = {
    /**
     * Whether all conditions held.
     */
    succeeded: boolean;
    /**
     * The revision of the transaction.
     */
    revision: bigint;
    /**
     * What the `get` operations found.
     */
    entries: (Entry | undefined)[];
    /**
     * One for each operation that ran.
     */
    results: OperationResult[];
};
export type WatchOptions = {
    /**
     * Leave out the entries, and begin with the changes after this revision, which an earlier watch or read
     * has returned. If the servers do not remember them all, the entries come, with `reset`.
     */
    after?: bigint | number;
    /**
     * Leave out the values.
     */
    keysOnly?: boolean;
    /**
     * After how long without an answer of any server the watch fails. By default, the client's.
     */
    timeoutMs?: number;
    /**
     * Ends the watch.
     */
    signal?: AbortSignal;
};
export type Member = {
    /**
     * The ID of the server.
     */
    id: string;
    /**
     * `host:port` for clients. Empty if the server that answered does not know it.
     */
    clientAddress: string;
    /**
     * `host:port` for the other servers.
     */
    peerAddress: string;
    /**
     * Whether the server votes.
     */
    role: "VOTER" | "LEARNER";
    /**
     * Whether the server is the leader.
     */
    leader: boolean;
    /**
     * The version of raftmap that the server runs.
     */
    version: string;
};
/**
 * A client of one cluster.
 *
 * It finds the leader, asks another server if one fails, and repeats a call until its timeout. A write is applied once, however often it
 * is sent. A call that fails ends with `NotApplied` or `OutcomeUnknown`. An idle client does not keep the process running.
 *
 * `typed` returns a map that converts keys and values. The client's own calls work with bytes and revisions. `JSON.stringify` writes their
 * results like `raftmap --json`, in camelCase. An argument in the wrong place or of the wrong type causes a `TypeError`, before anything
 * is sent.
 *
 * A client stays with the first cluster that it reaches. While only another one responds, calls fail with the code `NODE_UNFIT`.
 *
 * Calls that start in one iteration of the event loop share a message, but each succeeds or fails on its own. At most 200 calls and 8 MiB of
 * writes are in progress at once. Others wait in a queue, except transactions with `waitMs`.
 */
declare class Client {
    #private;
    /**
     * Creates a client, which connects with the first call.
     *
     * It reads the files of `readCertificates`, `tokenFile` and `fromEnvironment` again for each new connection, but not bytes that you have read
     * or copied yourself. While the files are unreadable or do not match, it uses the last good ones. While no DNS server responds, it can resolve
     * only the names that it has resolved before, and those in the hosts file.
     * @param {string | string[]} endpoints Some of the servers, as `"host1:port,host2:port"` or `["host1:port", "host2:port"]`.
     * @param {ClientOptions} [options]
     */
    constructor(endpoints: string | string[], options?: ClientOptions);
    /**
     * Creates a client with the variables of the command `raftmap`: `RAFTMAP_ENDPOINTS`, with `RAFTMAP_CERTS` and `RAFTMAP_AS`, or `RAFTMAP_CA`,
     * `RAFTMAP_CERT` and `RAFTMAP_KEY`, or `RAFTMAP_TOKEN` or `RAFTMAP_TOKEN_FILE`, or `RAFTMAP_INSECURE`; and `RAFTMAP_TIMEOUT_MS`
     * and `RAFTMAP_MAP`.
     * @param {ClientOptions} [options] These take precedence, unless they are `undefined`.
     */
    static fromEnvironment(options?: ClientOptions): Client;
    /**
     * Returns a client for another map of the same cluster. It has the settings of this one and shares its connections. Closing it ends only its own
     * calls and watches. The default map has the name `""`.
     * @param {string} name
     * @returns {Client}
     */
    map(name: string): Client;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown>(name: string, options?: TypedOptions<V> & {
        keys?: "string";
    }): TypedMap<string, V>;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown>(name: string, options: TypedOptions<V> & {
        keys: "number";
    }): TypedMap<number, V>;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown>(name: string, options: TypedOptions<V> & {
        keys: "bigint";
    }): TypedMap<bigint, V>;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown>(name: string, options: TypedOptions<V> & {
        keys: "uuid";
    }): TypedMap<string, V>;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown>(name: string, options: TypedOptions<V> & {
        keys: "bytes";
    }): TypedMap<Uint8Array, V>;
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys?: "string" }} [options]
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "number" }} options
     * @returns {TypedMap<number, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bigint" }} options
     * @returns {TypedMap<bigint, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "uuid" }} options
     * @returns {TypedMap<string, V>}
     */
    /**
     * @template [V=unknown]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: "bytes" }} options
     * @returns {TypedMap<Uint8Array, V>}
     */
    /**
     * @template [V=unknown]
     * @template {Parts} [P=Parts]
     * @overload
     * @param {string} name
     * @param {TypedOptions<V> & { keys: P }} options
     * @returns {TypedMap<import("./typed/keys.cjs").Tuple<P>, V>}
     */
    /**
     * Returns a map of the cluster with values of the type `V`. The default map has the name `""`. Its keys are strings, or what `keys` says:
     * safe integers with `"number"`, integers from -2⁶³ to 2⁶⁴ - 1 with `"bigint"`, UUIDs as strings with `"uuid"`, a `Uint8Array` with `"bytes"`, or
     * tuples with an array of these names. If you name the type of a tuple's values, name its parts too: `typed<Booking, ["string", "number"]>`.
     *
     * Without a `codec`, values are stored as JSON, and one that would not come back unchanged causes an error:
     *
     * - A write refuses `undefined` as the value or in an array, `NaN`, `Infinity`, a `bigint`, a function, half of a surrogate pair, and an
     *   instance of a class, such as `Map` or `Buffer`. It stores a `Date` or a value of `Temporal` as ISO text if `parse` turns that text back
     *   into the same type.
     * - A read refuses an integer beyond `Number.MAX_SAFE_INTEGER`, and a write refuses one from `JSON.rawJSON`.
     *
     * `null` is a value. A property that is `undefined` is left out, `-0` is stored as `0`, and a number beyond the safe integers is stored in
     * exponent notation.
     * @param {string} name
     * @param {TypedOptions<any> & { keys?: keyof import("./typed/keys.cjs").Keys | Parts }} options
     * @returns {TypedMap<any, any>}
     */
    typed<V = unknown, P extends Parts = Parts>(name: string, options: TypedOptions<V> & {
        keys: P;
    }): TypedMap<import("./typed/keys.cjs").Tuple<P>, V>;
    /**
     * Returns the names of the maps that have keys, as far as this client may read any of them. The default map has the name `""`.
     * @param {CallOptions} [options]
     * @returns {Promise<string[]>}
     */
    maps(options?: CallOptions): Promise<string[]>;
    /** Returns the entry of a key, or `undefined` if the key does not exist. @param {Data} key @param {ReadOptions} [options] */
    get(key: Data, options?: ReadOptions): Promise<import("./data.cjs").Entry | undefined>;
    /**
     * Returns the entries of several keys, all at one revision: for each key its entry, or `undefined` if the key does not exist.
     * @param {Data[]} keys
     * @param {ReadOptions} [options]
     * @returns {Promise<(Entry | undefined)[]>}
     */
    getMany(keys: Data[], options?: ReadOptions): Promise<(Entry | undefined)[]>;
    /** Sets a key and returns the revision of the write. @param {Data} key @param {Data} value @param {PutOptions} [options] */
    put(key: Data, value: Data, { ttlMs, ...options }?: PutOptions): Promise<bigint>;
    /**
     * Sets several keys in one atomic step, and returns the revision. With `returnPrevious`, `previous` has the replaced entries.
     *
     * You can pass entries that you have read. One that expires needs a new `ttlMs`, or causes a `TypeError`.
     * @param {NewEntry[]} entries
     * @param {WriteManyOptions} [options]
     * @returns {Promise<{ revision: bigint, previous: (Entry | undefined)[] }>}
     */
    putMany(entries: NewEntry[], options?: WriteManyOptions): Promise<{
        revision: bigint;
        previous: (Entry | undefined)[];
    }>;
    /**
     * Sets a key, and returns the revision of the write and the entry that it replaced.
     * @param {Data} key
     * @param {Data} value
     * @param {PutOptions} [options]
     * @returns {Promise<{ revision: bigint, previous: Entry | undefined }>}
     */
    exchange(key: Data, value: Data, { ttlMs, ...options }?: PutOptions): Promise<{
        revision: bigint;
        previous: Entry | undefined;
    }>;
    /** Deletes a key and returns whether it existed. @param {Data} key @param {CallOptions} [options] */
    delete(key: Data, options?: CallOptions): Promise<boolean>;
    /** Deletes a key and returns its last entry, or `undefined` if it did not exist. @param {Data} key @param {CallOptions} [options] */
    pop(key: Data, options?: CallOptions): Promise<import("./data.cjs").Entry | undefined>;
    /**
     * Deletes several keys in one step and returns how many existed.
     * @param {Data[]} keys
     * @param {WriteManyOptions} [options]
     * @returns {Promise<{ revision: bigint, deleted: number, previous: (Entry | undefined)[] }>}
     */
    deleteMany(keys: Data[], options?: WriteManyOptions): Promise<{
        revision: bigint;
        deleted: number;
        previous: (Entry | undefined)[];
    }>;
    /**
     * Removes all keys of this client's map at once, however many there are. `client.map("carts").clear()` drops a map with a name. Returns the
     * revision from which on the keys are gone, and whether the map had any.
     * @param {CallOptions} [options]
     * @returns {Promise<{ revision: bigint, hadKeys: boolean }>}
     */
    clear(options?: CallOptions): Promise<{
        revision: bigint;
        hadKeys: boolean;
    }>;
    /**
     * Sets a key if it was last set at this revision. Revision 0: if it does not exist. Returns the new revision, or `undefined` if
     * nothing was changed.
     * @param {Data} key
     * @param {bigint | number} revision
     * @param {Data} value
     * @param {PutOptions} [options]
     */
    compareAndSwap(key: Data, revision: bigint | number, value: Data, { ttlMs, ...options }?: PutOptions): Promise<bigint | undefined>;
    /**
     * @template R
     * @overload
     * @param {(tx: import("./typed/tx.cjs").Transaction) => R} change
     * @param {CallOptions} [options]
     * @returns {Promise<Awaited<R>>}
     */
    /**
     * @overload
     * @param {Condition[]} conditions
     * @param {Operation[]} then
     * @param {Operation[]} [otherwise]
     * @param {TransactOptions} [options]
     * @returns {Promise<TransactionResult>}
     */
    /**
     * Runs a function as one transaction, or runs operations if conditions hold.
     *
     * The function reads and writes keys and ranges of typed maps through `tx`, and the call returns its result. This is strictly serializable,
     * and applied once. After a conflict, the function runs again, even if it catches the error that ends its run. If it throws, nothing is
     * written. The maps must come from this client, or from one that its `map` has returned.
     *
     * `timeoutMs` covers all runs, and the wait for other calls with the same keys. When it is over, the call rejects at once, and so does the
     * function's next read. A commit that has started gets the whole timeout again.
     *
     * With conditions, the call runs the operations `then` if all of them hold, and else the operations `otherwise`, in one atomic step.
     * @param {any[]} given
     * @returns {Promise<unknown>}
     */
    transact<R>(change: (tx: import("./typed/tx.cjs").Transaction) => R, options?: CallOptions): Promise<Awaited<R>>;
    /**
     * @template R
     * @overload
     * @param {(tx: import("./typed/tx.cjs").Transaction) => R} change
     * @param {CallOptions} [options]
     * @returns {Promise<Awaited<R>>}
     */
    /**
     * @overload
     * @param {Condition[]} conditions
     * @param {Operation[]} then
     * @param {Operation[]} [otherwise]
     * @param {TransactOptions} [options]
     * @returns {Promise<TransactionResult>}
     */
    /**
     * Runs a function as one transaction, or runs operations if conditions hold.
     *
     * The function reads and writes keys and ranges of typed maps through `tx`, and the call returns its result. This is strictly serializable,
     * and applied once. After a conflict, the function runs again, even if it catches the error that ends its run. If it throws, nothing is
     * written. The maps must come from this client, or from one that its `map` has returned.
     *
     * `timeoutMs` covers all runs, and the wait for other calls with the same keys. When it is over, the call rejects at once, and so does the
     * function's next read. A commit that has started gets the whole timeout again.
     *
     * With conditions, the call runs the operations `then` if all of them hold, and else the operations `otherwise`, in one atomic step.
     * @param {any[]} given
     * @returns {Promise<unknown>}
     */
    transact(conditions: Condition[], then: Operation[], otherwise?: Operation[], options?: TransactOptions): Promise<TransactionResult>;
    /**
     * Returns the entries of a range, in key order and all at one revision: `for await (const entry of client.scan("user/"))`, or
     * `await client.scan("user/")` for an array.
     * @param {Data | Range} [range] A prefix, or a range. Everything by default.
     * @param {ScanOptions} [options]
     * @returns {Scan<Entry>}
     */
    scan(range?: Data | Range, options?: ScanOptions): Scan<Entry>;
    /**
     * Returns the entries of a range, then every change to them, as they come: `for await (const { changes } of client.watch("user/"))`.
     *
     * If its server fails, it continues at another one. If none answers in time, also later on, the loop ends with `NotApplied`: to continue, loop
     * over the same watch again. It ends when the signal aborts, when the client is closed, and with `break`.
     * @param {Data | Range} [range] A prefix, or a range. Everything by default.
     * @param {WatchOptions} [options]
     */
    watch(range?: Data | Range, { after, keysOnly, timeoutMs, signal }?: WatchOptions): Watching;
    /**
     * Keeps a copy of the entries whose keys begin with a prefix in memory. Returns once it is complete.
     * @param {Data | Range} [prefix] A prefix, or a range. Everything by default.
     * @param {{ timeoutMs?: number }} [options]
     */
    mirror(prefix?: Data | Range, options?: {
        timeoutMs?: number;
    }): Promise<Mirror>;
    /**
     * Takes a lock once it is free, and holds it until `release()`. If it is not free in time, the call ends with `NotFree`.
     * @param {Data} key
     * @param {LockOptions} [options]
     */
    lock(key: Data, options?: LockOptions): Promise<import("./lock.cjs").Lock>;
    /**
     * Elects a leader: waits until nobody leads under this key, and then leads until `release()`. The key holds the value meanwhile, so
     * that others can read or watch who leads.
     * @param {Data} key
     * @param {Data} value What others read, such as the address of this program.
     * @param {Omit<LockOptions, "value">} [options]
     */
    lead(key: Data, value: Data, options?: Omit<LockOptions, "value">): Promise<import("./lock.cjs").Lock>;
    /**
     * Returns the members of the cluster, as one server knows them.
     * @param {CallOptions} [options]
     * @returns {Promise<{ term: bigint, membershipIndex: bigint, members: Member[] }>}
     */
    members(options?: CallOptions): Promise<{
        term: bigint;
        membershipIndex: bigint;
        members: Member[];
    }>;
    /** Closes all connections. Calls in progress fail. */
    close(): void;
}
