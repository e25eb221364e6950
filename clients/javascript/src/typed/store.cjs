// The requests of one update or transaction. They all go to one cluster, and the store keeps the turn that the call has there.

"use strict";

const { wasHeld } = require("../attempts.cjs");
const { entryIn } = require("../data.cjs");
const { NotApplied } = require("../errors.cjs");

const RELEASE_TIMEOUT_MS = 1000;

/** @typedef {import("../data.cjs").Entry} Entry */
/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("../waiting.cjs").Limit} Limit */
/**
 * `within`: a limit that ends the request, too. `onQueued`: called if the request has to wait for other calls of the client. Its result is
 * called when that wait is over.
 * @typedef {import("../client.cjs").CallOptions & { within?: Limit, onQueued?: () => () => void }} RequestOptions
 */
/**
 * What typed maps use of `Calls`, whose declarations need the types of Node.js.
 * @typedef {object} Requests
 * @property {(key: string, options: import("../client.cjs").ReadOptions) => Promise<any>} get
 * @property {(method: string, message: any, options: RequestOptions) => Promise<any>} read
 * @property {(method: string, message: any, options: RequestOptions) => Promise<any>} write
 * @property {(options: import("../client.cjs").ReadOptions) => Promise<number>} count
 * @property {<T>(answer: T) => Promise<T>} answer
 * @property {(limit: Limit, options: RequestOptions) => () => void} enter
 * @property {(name: string) => Requests} inMap
 * @property {Requests} atOnce
 * @property {Requests} pinned
 * @property {Requests} shared
 * @property {{ isLeft: boolean }} home
 * @property {import("./key-turns.cjs").KeyTurns} keyTurns
 */
/** An entry for each key, all at one revision. @typedef {{ revision: bigint, entries: (Entry | undefined)[] }} Read */

/** @template T @param {T[]} items @param {(item: T) => string} mapOf */
function byMap(items, mapOf) {
  /** @type {Map<string, T[]>} */
  const groups = new Map();
  for (const item of items) {
    if (!groups.get(mapOf(item))?.push(item)) groups.set(mapOf(item), [item]);
  }
  return [...groups];
}

/** @param {import("./draft.cjs").Draft[]} drafts */
function changesOf(drafts) {
  return byMap(drafts, ({ place }) => place.map).map(([map, ofMap]) => {
    const changes = ofMap.map((draft) => draft.changes);
    return { map: map || undefined, conditions: changes.flatMap(({ conditions }) => conditions), then: changes.flatMap(({ then }) => then) };
  });
}

class Store {
  #unpinned;
  #calls;
  /** @type {string | undefined} */
  #turn;

  /** @param {Requests} calls */
  constructor(calls) {
    this.#unpinned = calls.inMap("");
    // In another cluster, the same revision of a key can have another value.
    this.#calls = this.#unpinned.pinned;
  }

  get hasTurn() {
    return this.#turn !== undefined;
  }

  /** The writes that wait for this turn may take up all the room for calls. */
  get #requests() {
    return this.hasTurn ? this.#calls.atOnce : this.#calls;
  }

  /** Moves to the cluster that has replaced this one, if a request has failed for that reason. Returns whether it did. @param {unknown} error */
  moveAfter(error) {
    if (!(error instanceof NotApplied && this.#calls.home.isLeft)) return false;
    this.#calls = this.#unpinned.pinned;
    this.#turn = undefined;
    return true;
  }

  /** @param {Place[]} places @param {RequestOptions} options @returns {Promise<Read>} */
  async read(places, options) {
    if (places.length === 0) return await this.#calls.answer({ revision: 0n, entries: [] });
    const [{ map }] = places;
    if (places.some((place) => place.map !== map)) return await this.#readMaps("Transactions/Get", places, options);
    const { revision = 0, results } = await this.#requests.read("Map/Get", { map: map || undefined, keys: places.map(({ key }) => key) }, options);
    return { revision: BigInt(revision), entries: results.map(entryIn) };
  }

  /** Waits for a turn and reads. Other writes to these keys then wait until `commit` or `release`. @param {Place[]} places @param {RequestOptions} options */
  hold(places, options) {
    return this.#readMaps("Transactions/Hold", places, options);
  }

  /** @param {string} method @param {Place[]} places @param {RequestOptions} options @returns {Promise<Read>} */
  async #readMaps(method, places, options) {
    const groups = byMap(places, ({ map }) => map);
    const maps = groups.map(([map, ofMap]) => ({ map, keys: ofMap.map(({ key }) => key) }));
    const { revision = 0, results, turn } = await this.#requests.read(method, { maps }, options);
    this.#turn ??= turn;
    const found = new Map(groups.flatMap(([, ofMap]) => ofMap).map((place, at) => [place, entryIn(results[at])]));
    return { revision: BigInt(revision), entries: places.map((place) => found.get(place)) };
  }

  /** Writes the changes if what was read is unchanged, and returns whether it was. @param {import("./draft.cjs").Draft[]} drafts @param {RequestOptions} options */
  async commit(drafts, options) {
    const { succeeded = false } = await this.#requests.write("Transactions/Commit", { maps: changesOf(drafts), turn: this.#turn }, options);
    this.#turn = undefined;
    return /** @type {boolean} */ (succeeded);
  }

  /**
   * The same for one map and without a turn, which all releases of the server offer. After a conflict, it returns the new entries.
   * @param {import("./draft.cjs").Draft[]} drafts
   * @param {RequestOptions} options
   * @returns {Promise<{ succeeded: boolean, entries: (Entry | undefined)[] }>}
   */
  async commitInMap(drafts, options) {
    const message = { ...changesOf(drafts)[0], otherwise: drafts.map(({ place }) => ({ get: place.key })) };
    const { succeeded = false, results } = await this.#calls.write("Map/Txn", message, options).catch((error) => {
      // The first release does not know conditions on the expiry, but cannot change one without a new revision either.
      // During its upgrade, the newer servers refuse them.
      if (!(error instanceof NotApplied && (error.field === "conditions.expected" || error.code === "UNSUPPORTED"))) throw error;
      return this.#calls.write("Map/Txn", { ...message, conditions: message.conditions.filter((condition) => "revision" in condition) }, options);
    });
    return { succeeded, entries: succeeded ? [] : results.map(entryIn) };
  }

  /** Ends a turn that no commit has ended. If that fails, the server ends it within seconds. */
  async release() {
    const turn = this.#turn;
    if (turn === undefined) return;
    this.#turn = undefined;
    await this.#calls.shared.atOnce.read("Transactions/Commit", { turn }, { timeoutMs: RELEASE_TIMEOUT_MS }).catch(() => {});
  }
}

/** The error of a call that ran out of time, although the servers work. @param {string} reason */
function timedOut(reason) {
  return new NotApplied({ reason, code: "DEADLINE", field: "", limit: 0, server: "", attempts: 0, isFinal: false });
}

/** Whether a request ran out of time without a sign of a failed server. After conflicts, those are the cause. @param {unknown} error */
const ranOutOfTime = (error) => error instanceof NotApplied && (error.code === "DEADLINE" || wasHeld(error) || error.reason.startsWith("no response within"));

/** @param {unknown} error @returns {error is NotApplied} */
const isUnsupported = (error) => error instanceof NotApplied && error.code === "UNSUPPORTED";

/** The error of a call that the servers do not know yet. @param {NotApplied} error @param {string} what such as "ttlMs needs" */
const needsUpgrade = (error, what) => new NotApplied({ ...error, reason: `${what} newer servers: upgrade all servers of the cluster`, cause: error });

exports.isUnsupported = isUnsupported;
exports.needsUpgrade = needsUpgrade;
exports.ranOutOfTime = ranOutOfTime;
exports.Store = Store;
exports.timedOut = timedOut;
