// The client: its calls, and what they take and return.

"use strict";

const process = require("node:process");
const { kindOf, refuseMore, requireArray, requireInteger, requireOptions, withoutIndex } = require("./arguments.cjs");
const { Calls } = require("./calls.cjs");
const { CALL_OPTIONS, READ_OPTIONS, entryIn, freshness, hasRevision, keyMessage, put, putMessage, rangeMessage, refuseAfterInReverse } = require("./data.cjs");
const { readVariables } = require("./environment.cjs");
const { reveal } = require("./isolation.cjs");
const { withJson } = require("./json.cjs");
const { take } = require("./lock.cjs");
const { Secrets } = require("./network/credentials.cjs");
const { readEndpoints } = require("./network/endpoints.cjs");
const { refuseInTransactions } = require("./outside.cjs");
const { Runner } = require("./runner.cjs");
const { Scan, scanOf } = require("./scan.cjs");
const { run, runWhenTrue } = require("./transaction.cjs");
const { Coding } = require("./typed/coding.cjs");
const { refuseNested } = require("./typed/draft.cjs");
const { TypedMap } = require("./typed/map.cjs");
const { transactMaps } = require("./typed/tx.cjs");
const { Mirror } = require("./watch/mirror.cjs");
const { Watch } = require("./watch/watch.cjs");
const { Watching } = require("./watch/watching.cjs");

/** @typedef {import("./data.cjs").Data} Data */
/** @typedef {import("./data.cjs").Entry} Entry */
/** @typedef {import("./data.cjs").Condition} Condition */
/** @typedef {import("./data.cjs").Operation} Operation */
/** @typedef {import("./data.cjs").NewEntry} NewEntry */
/** @typedef {import("./data.cjs").Range} Range */
/** @typedef {import("./lock.cjs").LockOptions} LockOptions */
/** @typedef {import("./typed/keys.cjs").Parts} Parts */
/** @template V @typedef {import("./typed/coding.cjs").TypedOptions<V>} TypedOptions */

/**
 * @typedef {object} CallOptions
 * @property {number} [timeoutMs] How long the call may take, with all its attempts. By default, the client's timeout.
 * @property {number} [attemptTimeoutMs] How long one server may take before another one is asked. Large writes and slow servers get more time.
 * @property {AbortSignal} [signal] Ends the call. A write that was already sent may be applied all the same.
 */

/**
 * All in PEM, as `raftmap certs` writes it.
 * @typedef {object} Credentials
 * @property {string | Uint8Array} [ca] The certificate of the CA that signed the servers' certificates, in PEM. Without it, connections do not
 *   use TLS, which is only for servers that were started with `--insecure`.
 * @property {string | Uint8Array} [certificate] The certificate of this client, in PEM.
 * @property {string | Uint8Array} [key] The private key of that certificate, in PEM.
 * @property {string} [token] The token of a user, instead of a certificate.
 * @property {string} [tokenFile] The path of a file with that token, in UTF-8. The client reads it again for each new connection.
 */

/**
 * @typedef {object} OwnOptions
 * @property {number} [timeoutMs] How long a call may take, with all its attempts: 10,000 by default.
 * @property {number} [attemptTimeoutMs] How long one server may take before another one is asked: 2,000 by default.
 * @property {boolean} [discover] Whether to use the addresses that the members advertise: yes by default. The given endpoints remain in use
 *   if those cannot be reached. Set it to `false` behind a proxy.
 * @property {string} [map] The map to read and write. The default map has the name `""`.
 * @typedef {Credentials & OwnOptions} ClientOptions
 */

/**
 * @typedef {object} OwnReadOptions
 * @property {boolean} [stale] Read from any server, which may return old data. Otherwise, the read sees every earlier successful write.
 * @property {bigint | number} [minRevision] Read at this revision or a later one. With `stale`, this shows your own writes.
 * @typedef {CallOptions & OwnReadOptions} ReadOptions
 */

/**
 * @typedef {object} OwnScanOptions
 * @property {number} [limit] The largest number of entries.
 * @property {boolean} [reverse] Start with the last key.
 * @property {boolean} [keysOnly] Leave out the values.
 * @property {boolean} [resume] If the server fails during a `for await` loop, continue after the last key, at a later revision.
 * @typedef {ReadOptions & OwnScanOptions} ScanOptions
 */

/**
 * @typedef {object} OwnPutOptions
 * @property {number} [ttlMs] After how many milliseconds the key expires. Without it, the key does not expire.
 * @typedef {CallOptions & OwnPutOptions} PutOptions
 */

/**
 * @typedef {object} OwnWriteManyOptions
 * @property {boolean} [returnPrevious] Return the replaced or deleted entries in `previous`.
 * @typedef {CallOptions & OwnWriteManyOptions} WriteManyOptions
 */

/**
 * @typedef {object} OwnTransactOptions
 * @property {number} [waitMs] Wait until all conditions hold, for so long beyond the timeout. If they never do, `succeeded` is `false`. There
 *   can be no `otherwise` then. If a signal comes when the operations have run already, the result is returned all the same.
 * @typedef {CallOptions & OwnTransactOptions} TransactOptions
 */

/**
 * What one operation of a transaction did.
 * @typedef {object} OperationResult
 * @property {Entry} [entry] What a `get` or an `extend` found, or the sum of an `add`.
 * @property {boolean} deleted Whether a `del` found the key.
 * @property {Entry} [previous] What a `put` or `del` replaced.
 */

/**
 * @typedef {object} TransactionResult
 * @property {boolean} succeeded Whether all conditions held.
 * @property {bigint} revision The revision of the transaction.
 * @property {(Entry | undefined)[]} entries What the `get` operations found.
 * @property {OperationResult[]} results One for each operation that ran.
 */

/**
 * @typedef {object} WatchOptions
 * @property {bigint | number} [after] Leave out the entries, and begin with the changes after this revision, which an earlier watch or read
 *   has returned. If the servers do not remember them all, the entries come, with `reset`.
 * @property {boolean} [keysOnly] Leave out the values.
 * @property {number} [timeoutMs] After how long without an answer of any server the watch fails. By default, the client's.
 * @property {AbortSignal} [signal] Ends the watch.
 */

/**
 * @typedef {object} Member
 * @property {string} id The ID of the server.
 * @property {string} clientAddress `host:port` for clients. Empty if the server that answered does not know it.
 * @property {string} peerAddress `host:port` for the other servers.
 * @property {"VOTER" | "LEARNER"} role Whether the server votes.
 * @property {boolean} leader Whether the server is the leader.
 * @property {string} version The version of raftmap that the server runs.
 */

const PUT_OPTIONS = ["ttlMs", ...CALL_OPTIONS];
const WRITE_MANY_OPTIONS = ["returnPrevious", ...CALL_OPTIONS];
const SCAN_OPTIONS = [...READ_OPTIONS, "limit", "reverse", "keysOnly", "resume"];
const LOCK_OPTIONS = [...CALL_OPTIONS, "ttlMs", "waitMs"];
const CLIENT_OPTIONS = ["ca", "certificate", "key", "token", "tokenFile", "timeoutMs", "attemptTimeoutMs", "discover", "map"];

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
class Client {
  #calls;
  #defaults;

  static {
    const [get, set, remove] = ["tx.get with a typed map", "tx.set with a typed map", "tx.delete with a typed map"];
    const lock = "lock.transact((tx) => ...) after you have taken the lock";
    refuseInTransactions(Client.prototype, "client", (client) => client.#calls.keyQueues, {
      get, getMany: "tx.getMany with a typed map", scan: "tx.entries with a typed map", maps: "tx.size with a typed map",
      put: set, putMany: set, exchange: set, compareAndSwap: set,
      delete: remove, deleteMany: remove, pop: remove, clear: "tx.deleteRange with a typed map",
      transact: "the same tx", lock, lead: lock,
    });
  }

  /**
   * Creates a client, which connects with the first call.
   *
   * It reads the files of `readCertificates`, `tokenFile` and `fromEnvironment` again for each new connection, but not bytes that you have read
   * or copied yourself. While the files are unreadable or do not match, it uses the last good ones. While no DNS server responds, it can resolve
   * only the names that it has resolved before, and those in the hosts file.
   * @param {string | string[]} endpoints Some of the servers, as `"host1:port,host2:port"` or `["host1:port", "host2:port"]`.
   * @param {ClientOptions} [options]
   */
  constructor(endpoints, options = {}) {
    requireOptions("new Client(endpoints, options)", arguments, 1, CLIENT_OPTIONS);
    const { ca, certificate, key, token, tokenFile, timeoutMs = 10_000, attemptTimeoutMs = 2000, discover = true, map = "" } = options;
    this.#defaults = { timeoutMs, attemptTimeoutMs };
    if (endpoints instanceof Calls) {
      this.#calls = endpoints; // of `map`
      return;
    }
    const credentials = Secrets.of({ ca, certificate, key, token, tokenFile });
    const settings = { credentials, discover, ...this.#defaults };
    this.#calls = new Calls(new Runner(readEndpoints([endpoints].flat().map(reveal), credentials !== undefined), settings), map);
  }

  /**
   * Creates a client with the variables of the command `raftmap`: `RAFTMAP_ENDPOINTS`, with `RAFTMAP_CERTS` and `RAFTMAP_AS`, or `RAFTMAP_CA`,
   * `RAFTMAP_CERT` and `RAFTMAP_KEY`, or `RAFTMAP_TOKEN` or `RAFTMAP_TOKEN_FILE`, or `RAFTMAP_INSECURE`; and `RAFTMAP_TIMEOUT_MS`
   * and `RAFTMAP_MAP`.
   * @param {ClientOptions} [options] These take precedence, unless they are `undefined`.
   */
  static fromEnvironment(options = {}) {
    requireOptions("Client.fromEnvironment(options)", arguments, 0, CLIENT_OPTIONS);
    const read = readVariables(process.env);
    const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
    const hasToken = "token" in given || "tokenFile" in given;
    return new Client(read.endpoints, { ...read.options, ...(hasToken && { token: undefined, tokenFile: undefined }), ...given });
  }

  /**
   * Returns a client for another map of the same cluster. It has the settings of this one and shares its connections. Closing it ends only its own
   * calls and watches. The default map has the name `""`.
   * @param {string} name
   * @returns {Client}
   */
  map(name) {
    refuseMore("map(name)", withoutIndex(arguments), 1);
    if (typeof name !== "string") throw new TypeError(`map(name) needs the name of a map, not ${kindOf(name)}; that of the default map is ""`);
    return new Client(/** @type {any} */ (this.#calls.ofMap(name)), this.#defaults);
  }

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
  typed(name, options = {}) {
    if (typeof name !== "string") throw new TypeError(`typed(name, options) needs the name of a map, not ${kindOf(name)}; that of the default map is ""`);
    requireOptions("typed(name, options)", arguments, 1, ["keys", "parse", "codec"]);
    const calls = this.#calls.inMap(name);
    const client = new Client(/** @type {any} */ (calls), this.#defaults);
    /** @type {import("./typed/map.cjs").Source["transact"]} */
    const transact = (...given) => transactMaps(calls, "transact(function, options)", given);
    return new TypedMap({ client, calls, name, transact }, new Coding(name, options));
  }

  /**
   * Returns the names of the maps that have keys, as far as this client may read any of them. The default map has the name `""`.
   * @param {CallOptions} [options]
   * @returns {Promise<string[]>}
   */
  async maps(options = {}) {
    requireOptions("maps(options)", arguments, 0, CALL_OPTIONS);
    const { maps = [] } = await this.#calls.readCluster("Map/Maps", options);
    return maps;
  }

  /** Returns the entry of a key, or `undefined` if the key does not exist. @param {Data} key @param {ReadOptions} [options] */
  async get(key, options = {}) {
    requireOptions("get(key, options)", withoutIndex(arguments), 1, READ_OPTIONS);
    const { results } = await this.#calls.get(keyMessage(key), options);
    return entryIn(results[0]);
  }

  /**
   * Returns the entries of several keys, all at one revision: for each key its entry, or `undefined` if the key does not exist.
   * @param {Data[]} keys
   * @param {ReadOptions} [options]
   * @returns {Promise<(Entry | undefined)[]>}
   */
  async getMany(keys, options = {}) {
    requireOptions("getMany(keys, options)", withoutIndex(arguments), 1, READ_OPTIONS);
    requireArray(keys, "client.getMany", "keys");
    if (keys.length === 0) return this.#calls.answer([]);
    const { results } = await this.#calls.read("Map/Get", { keys: keys.map(keyMessage), ...freshness(options) }, options);
    return results.map(entryIn);
  }

  /** Sets a key and returns the revision of the write. @param {Data} key @param {Data} value @param {PutOptions} [options] */
  async put(key, value, { ttlMs, ...options } = {}) {
    requireOptions("put(key, value, options)", arguments, 2, PUT_OPTIONS);
    return (await this.putMany([{ key, value, ttlMs }], options)).revision;
  }

  /**
   * Sets several keys in one atomic step, and returns the revision. With `returnPrevious`, `previous` has the replaced entries.
   *
   * You can pass entries that you have read. One that expires needs a new `ttlMs`, or causes a `TypeError`.
   * @param {NewEntry[]} entries
   * @param {WriteManyOptions} [options]
   * @returns {Promise<{ revision: bigint, previous: (Entry | undefined)[] }>}
   */
  async putMany(entries, options = {}) {
    requireOptions("putMany(entries, options)", withoutIndex(arguments), 1, WRITE_MANY_OPTIONS);
    requireArray(entries, "client.putMany", "entries");
    const message = { entries: entries.map(putMessage), returnPrevious: options.returnPrevious ?? false };
    if (entries.length === 0) return this.#calls.answer(withJson({ revision: 0n, previous: [] }));
    const { revision, previous = [] } = await this.#calls.write("Map/Put", message, options);
    return withJson({ revision: BigInt(revision), previous: previous.map(entryIn) });
  }

  /**
   * Sets a key, and returns the revision of the write and the entry that it replaced.
   * @param {Data} key
   * @param {Data} value
   * @param {PutOptions} [options]
   * @returns {Promise<{ revision: bigint, previous: Entry | undefined }>}
   */
  async exchange(key, value, { ttlMs, ...options } = {}) {
    requireOptions("exchange(key, value, options)", arguments, 2, PUT_OPTIONS);
    const { revision, previous } = await this.putMany([{ key, value, ttlMs }], { ...options, returnPrevious: true });
    return withJson({ revision, previous: previous[0] });
  }

  /** Deletes a key and returns whether it existed. @param {Data} key @param {CallOptions} [options] */
  async delete(key, options) {
    requireOptions("delete(key, options)", withoutIndex(arguments), 1, CALL_OPTIONS);
    return (await this.deleteMany([key], { ...options })).deleted > 0;
  }

  /** Deletes a key and returns its last entry, or `undefined` if it did not exist. @param {Data} key @param {CallOptions} [options] */
  async pop(key, options) {
    requireOptions("pop(key, options)", withoutIndex(arguments), 1, CALL_OPTIONS);
    return (await this.deleteMany([key], { ...options, returnPrevious: true })).previous[0];
  }

  /**
   * Deletes several keys in one step and returns how many existed.
   * @param {Data[]} keys
   * @param {WriteManyOptions} [options]
   * @returns {Promise<{ revision: bigint, deleted: number, previous: (Entry | undefined)[] }>}
   */
  async deleteMany(keys, options = {}) {
    requireOptions("deleteMany(keys, options)", withoutIndex(arguments), 1, WRITE_MANY_OPTIONS);
    requireArray(keys, "client.deleteMany", "keys");
    const message = { keys: keys.map(keyMessage), returnPrevious: options.returnPrevious ?? false };
    if (keys.length === 0) return this.#calls.answer(withJson({ revision: 0n, deleted: 0, previous: [] }));
    const { revision, deleted = "0", previous = [] } = await this.#calls.write("Map/Delete", message, options);
    return withJson({ revision: BigInt(revision), deleted: Number(deleted), previous: previous.map(entryIn) });
  }

  /**
   * Removes all keys of this client's map at once, however many there are. `client.map("carts").clear()` drops a map with a name. Returns the
   * revision from which on the keys are gone, and whether the map had any.
   * @param {CallOptions} [options]
   * @returns {Promise<{ revision: bigint, hadKeys: boolean }>}
   */
  async clear(options = {}) {
    requireOptions("clear(options)", arguments, 0, CALL_OPTIONS);
    const { revision, dropped = false } = await this.#calls.write("Map/DropMap", {}, options);
    return withJson({ revision: BigInt(revision), hadKeys: dropped });
  }

  /**
   * Sets a key if it was last set at this revision. Revision 0: if it does not exist. Returns the new revision, or `undefined` if
   * nothing was changed.
   * @param {Data} key
   * @param {bigint | number} revision
   * @param {Data} value
   * @param {PutOptions} [options]
   */
  async compareAndSwap(key, revision, value, { ttlMs, ...options } = {}) {
    requireOptions("compareAndSwap(key, revision, value, options)", arguments, 3, [...PUT_OPTIONS, "waitMs"]);
    requireInteger(revision, "the revision of compareAndSwap");
    const done = await this.transact([hasRevision(key, revision)], [put(key, value, { ttlMs })], [], options);
    return done.succeeded ? done.revision : undefined;
  }

  // An editor shows only the last comment before a method, so that one describes all overloads.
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
  transact(...given) {
    if (typeof given[0] !== "function") return this.#transactIf(.../** @type {[Condition[], Operation[]]} */ (given));
    refuseNested("client.transact");
    return transactMaps(this.#calls, "client.transact(function, options)", given);
  }

  /** @param {Condition[]} conditions @param {Operation[]} then @param {Operation[]} [otherwise] @param {TransactOptions} [options] */
  async #transactIf(conditions, then, otherwise = [], { waitMs, ...options } = {}) {
    requireOptions("transact(conditions, then, otherwise, options)", arguments, 3, [...CALL_OPTIONS, "waitMs"]);
    const transaction = { conditions, then, otherwise };
    if (waitMs === undefined) return await run(this.#calls, transaction, options);
    if (otherwise.length > 0) throw new TypeError("a transaction that waits cannot have operations for the other case");
    return await runWhenTrue(this.#calls, transaction, waitMs, options);
  }

  /**
   * Returns the entries of a range, in key order and all at one revision: `for await (const entry of client.scan("user/"))`, or
   * `await client.scan("user/")` for an array.
   * @param {Data | Range} [range] A prefix, or a range. Everything by default.
   * @param {ScanOptions} [options]
   * @returns {Scan<Entry>}
   */
  scan(range = "", options = {}) {
    requireOptions("scan(range, options)", withoutIndex(arguments), 1, SCAN_OPTIONS);
    const { limit = 0, reverse = false, keysOnly = false } = options;
    refuseAfterInReverse(range, reverse);
    const message = { ...rangeMessage(range), limit, reverse, keysOnly, ...freshness(options) };
    // For the servers, 0 is no limit.
    if (options.limit === 0) return Scan.empty();
    return scanOf(() => this.#calls.loop(message, options), () => this.#calls.allPages(message, options));
  }

  /**
   * Returns the entries of a range, then every change to them, as they come: `for await (const { changes } of client.watch("user/"))`.
   *
   * If its server fails, it continues at another one. If none answers in time, also later on, the loop ends with `NotApplied`: to continue, loop
   * over the same watch again. It ends when the signal aborts, when the client is closed, and with `break`.
   * @param {Data | Range} [range] A prefix, or a range. Everything by default.
   * @param {WatchOptions} [options]
   */
  watch(range = "", { after = 0, keysOnly = false, timeoutMs = this.#defaults.timeoutMs, signal } = {}) {
    requireOptions("watch(range, options)", withoutIndex(arguments), 1, ["after", "keysOnly", "timeoutMs", "signal"]);
    const { attemptTimeoutMs } = this.#defaults;
    return new Watching(this.#calls, new Watch(range, { after, keysOnly }), { timeoutMs, attemptTimeoutMs, signal });
  }

  /**
   * Keeps a copy of the entries whose keys begin with a prefix in memory. Returns once it is complete.
   * @param {Data | Range} [prefix] A prefix, or a range. Everything by default.
   * @param {{ timeoutMs?: number }} [options]
   */
  async mirror(prefix = "", options = {}) {
    requireOptions("mirror(prefix, options)", withoutIndex(arguments), 1, ["timeoutMs"]);
    const { timeoutMs = this.#defaults.timeoutMs } = options;
    return await Mirror.load(this.#calls, new Watch(prefix, { after: 0, keysOnly: false }), { ...this.#defaults, timeoutMs });
  }

  /**
   * Takes a lock once it is free, and holds it until `release()`. If it is not free in time, the call ends with `NotFree`.
   * @param {Data} key
   * @param {LockOptions} [options]
   */
  async lock(key, options = {}) {
    requireOptions("lock(key, options)", withoutIndex(arguments), 1, [...LOCK_OPTIONS, "value"]);
    return await take(this.#calls, key, options);
  }

  /**
   * Elects a leader: waits until nobody leads under this key, and then leads until `release()`. The key holds the value meanwhile, so
   * that others can read or watch who leads.
   * @param {Data} key
   * @param {Data} value What others read, such as the address of this program.
   * @param {Omit<LockOptions, "value">} [options]
   */
  async lead(key, value, options) {
    requireOptions("lead(key, value, options)", arguments, 2, LOCK_OPTIONS);
    if (value === undefined) throw new TypeError("lead(key, value, options) needs a value for others to read; without one, use lock");
    return await this.lock(key, { ...options, value });
  }

  /**
   * Returns the members of the cluster, as one server knows them.
   * @param {CallOptions} [options]
   * @returns {Promise<{ term: bigint, membershipIndex: bigint, members: Member[] }>}
   */
  async members(options = {}) {
    requireOptions("members(options)", arguments, 0, CALL_OPTIONS);
    const { term = "0", membershipIndex = "0", members = [] } = await this.#calls.readCluster("Cluster/Members", options);
    const unknown = { clientAddress: "", peerAddress: "", leader: false, version: "" };
    return withJson({
      term: BigInt(term),
      membershipIndex: BigInt(membershipIndex),
      members: members.map((/** @type {Member} */ member) => ({ ...unknown, ...member })),
    });
  }

  /** Closes all connections. Calls in progress fail. */
  close() {
    // Other arguments come from using it as a listener.
    if (typeof arguments[0] === "function") throw new TypeError("close() takes no callback: the client is closed when it returns");
    this.#calls.close();
  }
}

exports.Client = Client;
