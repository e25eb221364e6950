// Runs the function of `client.transact` or `lock.transact`: makes attempts until one commits.
//
// The first attempt waits for nobody. After a conflict, the call queues behind those calls of the client that collide with it. After a
// second one, it also takes a turn at the leader for its keys and ranges, so that it cannot starve.
//
// An attempt also queues, instead of committing, if it would change a key that a queued call reads. Reading is no reason for that: calls
// that all read one key would keep each other in its queue forever.

"use strict";

const { performance } = require("node:perf_hooks");
const { requireFunction, requireOptions } = require("../arguments.cjs");
const { Failed, TIMEOUT_MAX } = require("../attempts.cjs");
const { CALL_OPTIONS } = require("../data.cjs");
const { NotApplied } = require("../errors.cjs");
const { AsyncFunction } = require("../outside.cjs");
const { Limit } = require("../waiting.cjs");
const { Attempt } = require("./attempt.cjs");
const { GRACE_MS } = require("./caller.cjs");
const { nameOf } = require("./listing.cjs");
const { Revisions } = require("./revisions.cjs");
const { CONFLICTS_BEFORE_TURN } = require("./rounds.cjs");
const { Conflict, RANGES_MAX, Snapshot } = require("./snapshot.cjs");
const { Store, needsLimit, ranOutOfTime, timedOut } = require("./store.cjs");
const { Transaction } = require("./tx.cjs");

const KEYS_NAMED_MAX = 5;

/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("../client.cjs").CallOptions & { timeoutMs: number }} Options */
/** @typedef {import("./listing.cjs").Span} Span */
/**
 * The lock under which a call runs.
 * @typedef {object} Fence
 * @property {Place} place
 * @property {bigint} token The revision that its key must have.
 * @property {Limit} tenure It stops when the lock is lost or released.
 * @property {() => boolean} isLost Notices a loss for which the timers are late.
 * @property {() => void} lose
 */

class Call {
  #calls;
  #options;
  #fence;
  #store;
  #deadline;
  #limit;
  #conflicts = 0;
  /** The keys of all attempts so far. @type {Map<string, import("./key-queues.cjs").Use & { describe: () => string }>} */
  #keys = new Map();
  /** The keys that the last attempt has added to. They need no place in a queue, but a turn has to name them. @type {Place[]} */
  #added = [];
  /** The ranges of all attempts so far, the latest at the end. @type {Map<string, Span>} */
  #spans = new Map();
  #revisions = new Revisions();
  /** @type {import("./key-queues.cjs").Ticket | undefined} */
  #ticket;
  /** Whether the last attempt has given way to a queued call. */
  #hasYielded = false;
  /** Whether it waits in the queues or for a turn, or did so until its time was over. */
  #isWaiting = false;
  /** @type {Attempt | undefined} */
  #current;
  /** @type {Snapshot | undefined} */
  #snapshot;

  /** @param {import("./store.cjs").Requests} calls @param {Options} options @param {Fence} [fence] */
  constructor(calls, options, fence) {
    const timeoutMs = Math.min(options.timeoutMs, TIMEOUT_MAX);
    this.#calls = calls;
    this.#options = options;
    this.#fence = fence;
    this.#store = new Store(calls);
    this.#deadline = performance.now() + timeoutMs;
    this.#limit = new Limit(timeoutMs + GRACE_MS, "stop", fence?.tenure);
  }

  /** @template R @param {(tx: Transaction) => R} change */
  async run(change) {
    const leave = this.#calls.enter(this.#limit, this.#options);
    try {
      for (;;) {
        const committed = await this.#attempt(change);
        if (committed) return committed.result;
        if (performance.now() >= this.#deadline) throw this.#timedOut();
        if (!this.#hasYielded) await this.#checkLock();
        await this.#wait(this.#queue());
      }
    } finally {
      this.#ticket?.leave();
      this.#limit.end();
      leave();
    }
  }

  /** Nothing if the function has to run again. @template R @param {(tx: Transaction) => R} change */
  async #attempt(change) {
    const { keyQueues } = this.#calls;
    const snapshot = this.#snapshot = new Snapshot({
      read: (places, spans) => this.#read(places, spans),
      scan: (query, limit) => this.#request(() => this.#store.scan(query, limit, this.#readOptions)),
      checkFits: (places) => this.#request(() => this.#store.checkFits(places, this.#readOptions)),
    });
    const running = new AsyncFunction();
    const attempt = this.#current = new Attempt(snapshot);
    this.#hasYielded = false;
    try {
      await this.#readAhead(snapshot);
      this.#check();
      const { result, drafts } = await this.#wait(attempt.run(() => running.run(keyQueues, () => change(new Transaction(attempt, keyQueues)))));
      this.#check();
      const written = drafts.filter((draft) => draft.isChanged);
      if (written.length === 0) {
        await this.#checkLock();
        return { result };
      }
      const replaced = written.filter(({ addition }) => addition === undefined).map(({ place }) => place);
      this.#hasYielded = keyQueues.mustYield(this.#ticket, replaced);
      if (this.#hasYielded) return undefined;
      const changes = [...drafts, ...this.#lockCondition];
      if (await this.#request(() => this.#store.commit(changes, snapshot.ranges, this.#options))) return { result };
      throw new Conflict();
    } catch (error) {
      attempt.fail(error);
      if (!(error instanceof Conflict)) throw error;
      this.#conflicts += 1;
      return undefined;
    } finally {
      running.end();
      this.#remember(attempt, snapshot);
      await this.#store.release();
    }
  }

  /** Notes what an attempt has used, for the next ones. @param {Attempt} attempt @param {Snapshot} snapshot */
  #remember(attempt, snapshot) {
    this.#added = [];
    for (const { draft: { place, addition }, describe, wasRead, isWritten } of attempt.namedSlots) {
      const { reads = false, writes = false } = this.#keys.get(place.name) ?? {};
      if (addition !== undefined && !wasRead) this.#added.push(place);
      else if (place.key) this.#keys.set(place.name, { place, describe, reads: reads || wasRead, writes: writes || isWritten });
    }
    for (const span of snapshot.asked) {
      this.#spans.delete(nameOf(span));
      this.#spans.set(nameOf(span), span);
    }
  }

  /** @param {Place[]} places @param {Span[]} spans */
  async #read(places, spans) {
    const found = await this.#request(() => this.#store.readWithRanges(places, spans, this.#readOptions));
    this.#revisions.note(places, found.entries);
    return found;
  }

  /** Reads the keys of the earlier attempts with one request. @param {Snapshot} snapshot */
  async #readAhead(snapshot) {
    // A turn holds back the renewals of its keys, but not those in its ranges.
    const keys = [...this.#keys.values()].filter(({ place }) => place.name !== this.#fence?.place.name);
    const spans = [...this.#spans.values()].slice(-RANGES_MAX);
    const read = keys.filter(({ reads }) => reads).map(({ place }) => place);
    if (this.#conflicts < CONFLICTS_BEFORE_TURN || read.length + spans.length === 0) {
      if (read.length > 0) snapshot.adopt(read, await this.#read(read, []));
      return;
    }
    const added = this.#added.filter(({ name }) => !this.#keys.get(name)?.writes);
    const written = [...keys.filter(({ writes }) => writes).map(({ place }) => place), ...added];
    const found = await this.#behindOthers(this.#request(() => this.#store.takeTurn(read, written, spans, this.#readOptions)));
    this.#revisions.note(read, found.entries);
    if (read.length > 0) snapshot.adopt(read, found);
  }

  /** What the commit needs besides the drafts of the function. @returns {import("./store.cjs").Change[]} */
  get #lockCondition() {
    if (!this.#fence) return [];
    const { place, token } = this.#fence;
    return [{ place, changes: { conditions: [{ key: place.key, revision: `${token}` }], then: [] } }];
  }

  /** Throws if the lock is lost. A failed commit does not say which condition has failed. */
  async #checkLock() {
    if (!this.#fence) return;
    const { place, token, lose } = this.#fence;
    this.#check();
    const { entries: [entry] } = await this.#store.read([place], this.#readOptions);
    if (entry?.revision !== token) lose();
    this.#check();
  }

  /** Joins the client's queues for all keys so far. It leaves the others first, or it would wait for itself. */
  async #queue() {
    const keys = [...this.#keys.values()];
    // A key that is only written may differ in each attempt, so it is no reason to queue again.
    if (!this.#hasYielded && keys.every(({ place, reads }) => !reads || this.#ticket?.useOf(place)?.reads)) return;
    this.#ticket?.leave();
    this.#ticket = this.#calls.keyQueues.join(keys);
    await this.#behindOthers(this.#ticket.wait(this.#limit));
  }

  /** Notes a wait for other calls, for the error. @template T @param {Promise<T>} wait */
  async #behindOthers(wait) {
    this.#isWaiting = true;
    const result = await wait;
    this.#isWaiting = false;
    return result;
  }

  get #usesRanges() {
    return this.#spans.size > 0 || Boolean(this.#snapshot?.asked.length);
  }

  get #readOptions() {
    return { ...this.#options, timeoutMs: Math.max(1, Math.ceil(this.#deadline - performance.now())), within: this.#limit };
  }

  /** @template T @param {() => Promise<T>} send */
  async #request(send) {
    this.#check();
    try {
      const response = await send();
      this.#calls.keyQueues.answered();
      return response;
    } catch (error) {
      if (this.#snapshot?.deletesRange && error instanceof NotApplied && exceedsRequest(error)) throw needsLimit(error);
      throw (this.#ticket || this.#conflicts > 0) && ranOutOfTime(error) ? this.#timedOut() : error;
    }
  }

  /** Throws if the call has to end. */
  #check() {
    this.#fence?.isLost();
    try {
      this.#limit.check();
    } catch (why) {
      throw this.#stopped(why);
    }
  }

  /** @template T @param {Promise<T>} promise */
  #wait(promise) {
    return this.#limit.wait(promise).catch((error) => Promise.reject(this.#stopped(error)));
  }

  /** @param {unknown} why */
  #stopped(why) {
    if (!(why instanceof Failed)) return why;
    return why.facts.isTimeout ? this.#timedOut() : why.toError();
  }

  #timedOut() {
    const slots = this.#current?.namedSlots ?? [];
    const late = `did not finish within ${this.#options.timeoutMs} ms, after ${this.#conflicts} conflicts`;
    if (this.#conflicts === 0 && !this.#ticket) return timedOut(`the transaction${slots.length > 0 ? ` of ${listOf(slots)}` : ""} ${late}`);
    const keys = [...this.#keys.values(), ...slots.map(({ draft: { place }, describe }) => ({ place, describe }))];
    const changed = keys.filter(({ place }) => this.#revisions.hasChanged(place));
    if (changed.length > 0) return timedOut(`the transaction ${late}: other writers changed ${listOf(changed)}`);
    if (this.#isWaiting) return timedOut(`the transaction ${late}: it waited behind other calls for the same keys`);
    return timedOut(`the transaction ${late}${this.#usesRanges ? ": other writers may have changed a range that it reads" : ""}`);
  }
}

/** One key or value that is too large has another cure. @param {NotApplied} error */
const exceedsRequest = ({ code, field }) => code === "TOO_LARGE" && !/\b(key|value|start|end)$/.test(field);

/** @param {{ describe: () => string }[]} keys */
function listOf(keys) {
  const names = [...new Set(keys.map(({ describe }) => describe()))];
  const more = names.length > KEYS_NAMED_MAX ? ` and ${names.length - KEYS_NAMED_MAX} more` : "";
  return `${names.slice(0, KEYS_NAMED_MAX).join(", ")}${more}`;
}

/**
 * @param {import("./store.cjs").Requests} calls
 * @param {string} call with its parameters, for errors
 * @param {any[]} given the function and the options
 * @param {Fence} [fence]
 * @returns {Promise<unknown>}
 */
async function transactMaps(calls, call, given, fence) {
  const [change, options] = given;
  requireFunction(change, call);
  requireOptions(call, given, 1, CALL_OPTIONS);
  return await new Call(calls, { ...options, timeoutMs: options?.timeoutMs ?? calls.timeoutMs }, fence).run(change);
}

exports.transactMaps = transactMaps;
