// Runs a transaction: makes attempts until one commits.
//
// A commit succeeds only if all that its attempt has read is unchanged. Queues and turns only make conflicts rare.
//
// For example, a function reads a and writes b. Attempt 1 waits for nobody, and another client changes a. Before attempt 2, the call queues
// behind the calls of its own client that write a or read b. If that attempt conflicts too, attempt 3 takes a turn at the leader, so that
// the call cannot starve. A map's `transact` knows its keys, so it queues for them before attempt 1.
//
// An attempt also queues, instead of committing, if it would change a key that a queued call reads. Reading is no reason for that: calls
// that all read one key would keep each other in its queue forever.

"use strict";

const { performance } = require("node:perf_hooks");
const { Failed, TIMEOUT_MAX } = require("../attempts.cjs");
const { NotApplied, RaftmapError } = require("../errors.cjs");
const { AsyncFunction } = require("../outside.cjs");
const { Limit } = require("../waiting.cjs");
const { Attempt } = require("./attempt.cjs");
const { GRACE_MS } = require("./caller.cjs");
const { rewriting } = require("./key-queues.cjs");
const { nameOf } = require("./listing.cjs");
const { Revisions } = require("./revisions.cjs");
const { Conflict, RANGES_MAX, Snapshot } = require("./snapshot.cjs");
const { CONFLICTS_BEFORE_TURN, Store, needsLimit, ranOutOfTime, timedOut } = require("./store.cjs");

const KEYS_NAMED_MAX = 5;

/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("../client.cjs").CallOptions & { timeoutMs: number }} Options */
/** @typedef {import("./listing.cjs").Span} Span */
/** @typedef {import("./draft.cjs").Draft} Draft */
/** Runs the function once. @template R @typedef {(attempt: Attempt) => { result: R, drafts: Draft[] } | Promise<{ result: R, drafts: Draft[] }>} Body */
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
  /** Whether all keys are of one map, and were named in advance. */
  #isNamed = false;
  /** What the last conflict of such a call has returned for them. @type {import("./store.cjs").Read | undefined} */
  #found;

  /**
   * Runs a function that reads its keys as it goes.
   * @template R
   * @param {import("./store.cjs").Requests} calls
   * @param {Options} options
   * @param {Fence | undefined} fence
   * @param {(attempt: Attempt) => R} change
   */
  static run(calls, options, fence, change) {
    const call = new Call(calls, options, options.timeoutMs, fence);
    return call.#run(async (attempt) => {
      const running = new AsyncFunction();
      try {
        return await call.#wait(attempt.run(() => running.run(calls.keyQueues, () => change(attempt))));
      } finally {
        running.end();
      }
    });
  }

  /**
   * Runs a synchronous function on keys of one map, once the earlier calls of the client for these keys have ended.
   * @template R
   * @param {import("./store.cjs").Requests} calls
   * @param {Options} options
   * @param {import("./attempt.cjs").Located[]} keys each once
   * @param {(slots: import("./slot.cjs").Slot[]) => R} change
   */
  static async runNamed(calls, options, keys, change) {
    const { keyQueues } = calls;
    const uses = keys.map(({ place, typed: { coding, key } }) => Object.assign(rewriting(place), { describe: () => coding.describe([key]) }));
    const ticket = keyQueues.join(uses);
    try {
      const call = new Call(calls, options, ticket.isAdmitted ? options.timeoutMs : await keyQueues.wait(ticket, options));
      call.#isNamed = true;
      call.#ticket = ticket;
      for (const use of uses) call.#keys.set(use.place.name, use);
      return await call.#run((attempt) => attempt.runNamed(keys, change));
    } finally {
      ticket.leave();
    }
  }

  /** @param {import("./store.cjs").Requests} calls @param {Options} options @param {number} leftMs of the timeout @param {Fence} [fence] */
  constructor(calls, options, leftMs, fence) {
    const timeoutMs = Math.min(leftMs, TIMEOUT_MAX);
    this.#calls = calls;
    this.#options = options;
    this.#fence = fence;
    this.#store = new Store(calls);
    this.#deadline = performance.now() + timeoutMs;
    this.#limit = new Limit(timeoutMs + GRACE_MS, "stop", fence?.tenure);
  }

  /** @template R @param {Body<R>} body */
  async #run(body) {
    const leave = this.#calls.enter(this.#limit, this.#options);
    try {
      for (;;) {
        const committed = await this.#attempt(body);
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

  /** Nothing if the function has to run again. @template R @param {Body<R>} body */
  async #attempt(body) {
    const { keyQueues } = this.#calls;
    const snapshot = this.#snapshot = new Snapshot({
      read: (places, spans) => this.#asProgress(this.#read(places, spans)),
      scan: (query, limit) => this.#asProgress(this.#request(() => this.#store.scan(query, limit, this.#readOptions))),
      checkFits: (places) => this.#asProgress(this.#request(() => this.#store.checkFits(places, this.#readOptions))),
    });
    const attempt = this.#current = new Attempt(snapshot);
    this.#hasYielded = false;
    try {
      await this.#readAhead(snapshot);
      this.#check();
      const { result, drafts } = await body(attempt);
      this.#check();
      this.#hasYielded = keyQueues.mustYield(this.#ticket, drafts.filter(isReplaced).map(({ place }) => place));
      if (!this.#hasYielded) {
        const succeeded = await this.#commit(drafts, snapshot);
        if (this.#ticket) keyQueues.answered();
        if (succeeded) return { result };
        this.#conflicts += 1;
      }
    } catch (error) {
      attempt.fail(error);
      if (this.#ticket && (!(error instanceof RaftmapError) || error.isFinal)) keyQueues.answered();
      if (!(error instanceof Conflict)) throw error;
      this.#conflicts += 1;
    } finally {
      await this.#store.release();
    }
    this.#remember(attempt, snapshot);
    return undefined;
  }

  /** Writes the changes unless there is a conflict, and returns whether it did. @param {Draft[]} drafts @param {Snapshot} snapshot */
  async #commit(drafts, { ranges }) {
    if (!drafts.some((draft) => draft.isChanged)) {
      await this.#checkLock();
      return true;
    }
    if (!this.#isNamed) return await this.#request(() => this.#store.commit([...drafts, ...this.#lockCondition], ranges, this.#options));
    const { succeeded, found } = await this.#request(() => this.#store.commitInMap(drafts, this.#options));
    this.#found = found;
    if (found) this.#revisions.note(drafts.map(({ place }) => place), found.entries);
    return succeeded;
  }

  /**
   * Lets the calls in the queues keep waiting, as the end of a queued attempt does. A read in advance does not count: if the servers answered
   * only reads, these calls would fail one timeout after the other.
   * @template T
   * @param {Promise<T>} read
   */
  async #asProgress(read) {
    const response = await read;
    this.#calls.keyQueues.answered();
    return response;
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

  /** Reads the named keys, or those of the earlier attempts, with one request. @param {Snapshot} snapshot */
  async #readAhead(snapshot) {
    // A turn holds back the renewals of its keys, but not those in its ranges.
    const keys = [...this.#keys.values()].filter(({ place }) => place.name !== this.#fence?.place.name);
    const spans = [...this.#spans.values()].slice(-RANGES_MAX);
    const read = keys.filter(({ reads }) => reads).map(({ place }) => place);
    if (this.#conflicts < CONFLICTS_BEFORE_TURN || read.length + spans.length === 0) {
      if (read.length > 0) snapshot.adopt(read, this.#found ?? await this.#read(read, []));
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

  /** Whether other calls may be the reason if the time runs out. */
  get #isContended() {
    return this.#conflicts > 0 || (this.#ticket !== undefined && !this.#isNamed);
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
      return await send();
    } catch (error) {
      if (this.#snapshot?.deletesRange && error instanceof NotApplied && exceedsRequest(error)) throw needsLimit(error);
      throw this.#isContended && ranOutOfTime(error) ? this.#timedOut() : error;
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
    if (!this.#isContended) return timedOut(`the transaction${slots.length > 0 ? ` of ${listOf(slots)}` : ""} ${late}`);
    const keys = [...this.#keys.values(), ...slots.map(({ draft: { place }, describe }) => ({ place, describe }))];
    const changed = keys.filter(({ place }) => this.#revisions.hasChanged(place));
    if (changed.length > 0) return timedOut(`the transaction ${late}: other writers changed ${listOf(changed)}`);
    if (this.#isWaiting) return timedOut(`the transaction ${late}: it waited behind other calls for the same keys`);
    return timedOut(`the transaction ${late}${this.#usesRanges ? ": other writers may have changed a range that it reads" : ""}`);
  }
}

/** Whether the key is set or deleted. An addition never gives way to queued calls. @param {Draft} draft */
const isReplaced = (draft) => draft.isChanged && draft.addition === undefined;

/** One key or value that is too large has another cure. @param {NotApplied} error */
const exceedsRequest = ({ code, field }) => code === "TOO_LARGE" && !/\b(key|value|start|end)$/.test(field);

/** @param {{ describe: () => string }[]} keys */
function listOf(keys) {
  const names = [...new Set(keys.map(({ describe }) => describe()))];
  const more = names.length > KEYS_NAMED_MAX ? ` and ${names.length - KEYS_NAMED_MAX} more` : "";
  return `${names.slice(0, KEYS_NAMED_MAX).join(", ")}${more}`;
}

exports.Call = Call;
