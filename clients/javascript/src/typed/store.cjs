// The requests of one update or transaction. The store keeps the turn that the call has.

"use strict";

const { randomBytes } = require("node:crypto");
const { wasHeld } = require("../attempts.cjs");
const { Entry, entryIn } = require("../data.cjs");
const { NotApplied } = require("../errors.cjs");

/** After this many conflicts, a call asks the leader for a turn. */
const CONFLICTS_BEFORE_TURN = 2;
const RELEASE_TIMEOUT_MS = 1000;
const SCAN_LIMIT_MAX = 2 ** 32 - 1;

/** @typedef {import("./listing.cjs").Span} Span */
/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("../waiting.cjs").Limit} Limit */
/**
 * `within`: a limit that ends the request, too. `onQueued`: called if the request has to wait for other calls of the client. Its result is
 * called when that wait is over.
 * @typedef {import("../client.cjs").CallOptions & { within?: Limit, onQueued?: () => () => void }} RequestOptions
 */
/** Makes one attempt of a request. @typedef {(message: any) => Promise<any>} Send */
/**
 * What typed maps, transactions and locks use of `Calls`, whose declarations need the types of Node.js.
 * @typedef {object} Requests
 * @property {(key: string, options: import("../client.cjs").ReadOptions) => Promise<any>} get
 * @property {(method: string, message: any, options: RequestOptions) => Promise<any>} read
 * @property {(method: string, options: RequestOptions) => Promise<any>} readCluster
 * @property {(method: string, attempt: (send: Send) => Promise<any>, options: RequestOptions) => Promise<any>} readAnew
 * @property {(method: string, message: any, options: RequestOptions) => Promise<any>} write
 * @property {(options: import("../client.cjs").ReadOptions, range?: import("../data.cjs").Range) => Promise<number>} count
 * @property {(message: any, options: RequestOptions) => Promise<any[]>} allPages
 * @property {<T>(answer: T) => Promise<T>} answer
 * @property {(limit: Limit, options: RequestOptions) => () => void} enter
 * @property {(name: string) => Requests} inMap
 * @property {Requests} atOnce
 * @property {Requests} shared
 * @property {string} map
 * @property {number} timeoutMs
 * @property {import("./key-queues.cjs").KeyQueues} keyQueues
 */
/** @typedef {Pick<import("./draft.cjs").Draft, "place" | "changes">} Change */
/** @typedef {{ keys: number, newestRevision: bigint }} RangeState */
/** An entry for each key and a state for each range, at one revision. @typedef {{ revision: bigint, entries: (Entry | undefined)[], ranges?: RangeState[] }} Read */
/** Holds if the span has so many keys and, unless `countOnly`, none is newer. @typedef {{ span: Span, keys: number, revision: bigint, countOnly: boolean }} RangeCondition */

/** In order of the first appearance of each map. @template {{ map: string }} T @param {T[]} items */
const byMap = (items) => Map.groupBy(items, ({ map }) => map);

/** The entries of a response to a request that has named the keys map by map. @param {Place[]} places @param {any} response @returns {Read} */
function readOf(places, { revision = 0, results }) {
  const requested = [...byMap(places).values()].flat();
  const found = new Map(requested.map((place, at) => [place, entryIn(results[at])]));
  return { revision: BigInt(revision), entries: places.map((place) => found.get(place)) };
}

/** @param {Place[] | undefined} places */
const keysOf = (places) => places?.map(({ key }) => key);

/** @param {Place[]} places */
const mapKeysOf = (places) => Array.from(byMap(places), ([map, ofMap]) => ({ map, keys: keysOf(ofMap) }));

/** @param {Span} span */
const boundsOf = ({ start, end }) => ({ start: Buffer.from(start, "latin1").toString("base64"), end: Buffer.from(end, "latin1").toString("base64") });

/** @param {Span} span */
const mapRangeOf = (span) => ({ map: span.map, ...boundsOf(span) });

/** @param {Change[]} drafts of one map */
function changesOf(drafts) {
  const [conditions, then] = /** @type {object[][]} */ ([[], []]);
  for (const { changes } of drafts) {
    conditions.push(...changes.conditions);
    then.push(...changes.then);
  }
  return { map: drafts[0].place.map || undefined, conditions, then };
}

class Store {
  #calls;
  /** @type {string | undefined} */
  #turn;

  /** @param {Requests} calls */
  constructor(calls) {
    this.#calls = calls.inMap("");
  }

  get #hasTurn() {
    return this.#turn !== undefined;
  }

  /** In a turn, requests bypass the throttle: the writes that wait for this turn may have filled it. */
  get #requests() {
    return this.#hasTurn ? this.#calls.atOnce : this.#calls;
  }

  /** @param {Place[]} places @param {RequestOptions} options @returns {Promise<Read>} */
  async read(places, options) {
    if (places.length === 0) return await this.#calls.answer({ revision: 0n, entries: [] });
    const [{ map }] = places;
    if (places.some((place) => place.map !== map)) {
      return readOf(places, await this.#requests.read("Transactions/Get", { maps: mapKeysOf(places) }, options));
    }
    const { revision = 0, results } = await this.#requests.read("Map/Get", { map: map || undefined, keys: keysOf(places) }, options);
    return { revision: BigInt(revision), entries: results.map(entryIn) };
  }

  /** @param {Place[]} places @param {Span[]} spans @param {RequestOptions} options @returns {Promise<Read>} */
  async readWithRanges(places, spans, options) {
    if (spans.length === 0) return await this.read(places, options);
    const response = await this.#requests.read("RangeTransactions/Get", { maps: mapKeysOf(places), ranges: spans.map(mapRangeOf) }, options);
    /** @type {{ keys?: string, newestRevision?: string }[]} */
    const states = response.ranges;
    return { ...readOf(places, response), ranges: states.map(({ keys = 0, newestRevision = 0 }) => ({ keys: Number(keys), newestRevision: BigInt(newestRevision) })) };
  }

  /** @param {import("./listing.cjs").Query} query @param {number} limit @param {RequestOptions} options @returns {Promise<import("./listing.cjs").Page>} */
  async scan({ span, reverse, keysOnly }, limit, options) {
    const pages = await this.#requests.allPages({ ...mapRangeOf(span), limit: Math.min(limit, SCAN_LIMIT_MAX), reverse, keysOnly }, options);
    const { revision = 0, more = false } = pages[pages.length - 1];
    return { revision: BigInt(revision), entries: pages.flatMap(({ entries = [] }) => entries).map((entry) => new Entry(entry)), hasMore: more };
  }

  /**
   * Waits for a turn, and returns the entries of `read`. Other writes to these keys then wait until `commit` or `release`.
   * @param {Place[]} read
   * @param {Place[]} written what the commit will probably write, so that the turn waits for others that read it
   * @param {Span[]} spans the ranges that will be read
   * @param {RequestOptions} options
   * @returns {Promise<Read>}
   */
  async takeTurn(read, written, spans, options) {
    const [reads, writes, ranges] = [byMap(read), byMap(written), byMap(spans)];
    const names = new Set([...reads.keys(), ...writes.keys(), ...ranges.keys()]);
    const maps = Array.from(names, (map) => ({ map, read: keysOf(reads.get(map)), written: keysOf(writes.get(map)), ranges: ranges.get(map)?.map(boundsOf) }));
    try {
      return readOf(read, await this.#calls.readAnew("Turns/Take", (send) => this.#take(send, maps), options));
    } catch (error) {
      // The written keys are a guess from earlier attempts, so their number or the user's rights must not fail the call.
      if (!(error instanceof NotApplied && ["DENIED", "TOO_LARGE"].includes(error.code) && written.length > 0)) throw error;
      return await this.takeTurn(read, [], spans, options);
    }
  }

  /** One attempt. Each has its own ID, because the release of one that has failed may arrive after the next. @param {Send} send @param {object[]} maps */
  async #take(send, maps) {
    const turn = `${randomBytes(8).readBigUInt64BE() || 1n}`;
    try {
      const response = await send({ turn, maps });
      this.#turn = response.turn;
      return response;
    } catch (error) {
      // The turn may have begun. The caller does not wait for this: its time may be over.
      void this.#end(turn);
      throw error;
    }
  }

  /**
   * Writes the changes if what was read is unchanged, and returns whether it was.
   * @param {Change[]} drafts
   * @param {RangeCondition[]} conditions
   * @param {RequestOptions} options
   */
  async commit(drafts, conditions, options) {
    const ranges = conditions.map(({ span, keys, revision, countOnly }) => ({ ...mapRangeOf(span), keys, revision: `${revision}`, countOnly }));
    const maps = Array.from(Map.groupBy(drafts, ({ place }) => place.map).values(), changesOf);
    const [method, further] = ranges.length > 0 ? ["RangeTransactions/Commit", { ranges }] : ["Transactions/Commit", {}];
    const { succeeded = false } = await this.#requests.write(method, { maps, turn: this.#turn, ...further }, options);
    this.#turn = undefined;
    return /** @type {boolean} */ (succeeded);
  }

  /** Rejects if one request cannot name these keys. It sends conditions alone, which change nothing. @param {Place[]} places of one map @param {RequestOptions} options */
  async checkFits(places, options) {
    await this.#requests.read("Map/Txn", { map: places[0].map || undefined, conditions: places.map(({ key }) => ({ key, exists: true })) }, options);
  }

  /**
   * Like `commit`, for keys of one map. Outside a turn, it shares a message with other calls, and returns the new entries after a conflict.
   * @param {import("./draft.cjs").Draft[]} drafts
   * @param {RequestOptions} options
   * @returns {Promise<{ succeeded: boolean, found?: Read }>}
   */
  async commitInMap(drafts, options) {
    if (this.#hasTurn) return { succeeded: await this.commit(drafts, [], options) };
    const message = Object.assign(changesOf(drafts), { otherwise: drafts.map(({ place }) => ({ get: place.key })) });
    const { succeeded = false, revision = 0, results } = await this.#calls.write("Map/Txn", message, options);
    return { succeeded, found: succeeded ? undefined : { revision: BigInt(revision), entries: results.map(entryIn) } };
  }

  /** Ends a turn that no commit has ended. If that fails, the server ends it within seconds. */
  async release() {
    const turn = this.#turn;
    if (turn === undefined) return;
    this.#turn = undefined;
    await this.#end(turn);
  }

  /** Works after `close` of a map's client, too, and never rejects. @param {string} turn */
  async #end(turn) {
    await this.#calls.shared.atOnce.read("Transactions/Commit", { turn }, { timeoutMs: RELEASE_TIMEOUT_MS }).catch(() => {});
  }
}

/** The error of a call that ran out of time, although the servers work. @param {string} reason */
function timedOut(reason) {
  return new NotApplied({ reason, code: "DEADLINE", field: "", limit: 0, server: "", attempts: 0, isFinal: false });
}

/** Whether a request ran out of time without a sign of a failed server. After conflicts, those are the cause. @param {unknown} error */
const ranOutOfTime = (error) => error instanceof NotApplied && (error.code === "DEADLINE" || wasHeld(error) || error.reason.startsWith("no response within"));

/** The error of a transaction that deletes a range, and does not fit into one request. @param {NotApplied} error */
function needsLimit(error) {
  const advice = `pass a limit, such as { limit: ${Math.min(Math.ceil(error.limit / 2) || Infinity, 1000)} }, and repeat the call until it returns 0`;
  return new NotApplied({ ...error, reason: `the range is too large for one atomic step, so nothing was deleted: ${advice}`, cause: error });
}

exports.CONFLICTS_BEFORE_TURN = CONFLICTS_BEFORE_TURN;
exports.needsLimit = needsLimit;
exports.ranOutOfTime = ranOutOfTime;
exports.Store = Store;
exports.timedOut = timedOut;
