// Runs `client.transact(function)`: makes attempts until one commits.
//
// The first attempt waits for nobody. After a conflict, the call queues with the client's other calls for its keys. After a second one,
// it also takes a turn at the leader, so that it cannot starve.

"use strict";

const { performance } = require("node:perf_hooks");
const { Failed, TIMEOUT_MAX } = require("../attempts.cjs");
const { NotApplied } = require("../errors.cjs");
const { Limit } = require("../waiting.cjs");
const { Attempt } = require("./attempt.cjs");
const { GRACE_MS } = require("./caller.cjs");
const { CONFLICTS_BEFORE_TURN } = require("./rounds.cjs");
const { Conflict, Snapshot } = require("./snapshot.cjs");
const { Store, isUnsupported, needsUpgrade, ranOutOfTime, timedOut } = require("./store.cjs");
const { Transaction } = require("./tx.cjs");

const KEYS_NAMED_MAX = 5;

/** @typedef {import("../client.cjs").CallOptions & { timeoutMs: number }} Options */

class Call {
  #calls;
  #options;
  #store;
  #deadline;
  #limit;
  #conflicts = 0;
  /** The keys of all attempts so far. @type {Map<string, { place: import("./draft.cjs").Place, isRead: boolean, describe: () => string }>} */
  #keys = new Map();
  /** @type {import("./key-turns.cjs").Ticket | undefined} */
  #ticket;
  /** @type {Attempt | undefined} */
  #current;

  /** @param {import("./store.cjs").Requests} calls @param {Options} options */
  constructor(calls, options) {
    const timeoutMs = Math.min(options.timeoutMs, TIMEOUT_MAX);
    this.#calls = calls;
    this.#options = options;
    this.#store = new Store(calls);
    this.#deadline = performance.now() + timeoutMs;
    this.#limit = new Limit(timeoutMs + GRACE_MS, "stop");
  }

  /** @template R @param {(tx: Transaction) => R} change */
  async run(change) {
    const leave = this.#calls.enter(this.#limit, this.#options);
    try {
      for (;;) {
        const committed = await this.#attempt(change);
        if (committed) return committed.result;
        if (performance.now() >= this.#deadline) throw this.#timedOut();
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
    const { keyTurns } = this.#calls;
    const snapshot = new Snapshot((places) => this.#request(() => this.#store.read(places, this.#readOptions)));
    const attempt = this.#current = new Attempt(snapshot);
    try {
      await this.#readAhead(snapshot);
      this.#check();
      const { result, drafts } = await this.#wait(attempt.run(() => change(new Transaction(attempt, keyTurns))));
      if (!drafts.some((draft) => draft.isChanged)) return { result };
      // This commit would make the call that has the key fail, or fail itself.
      if (!this.#ticket && drafts.some(({ place, isRead }) => isRead && keyTurns.isBusy(place))) return undefined;
      this.#check();
      if (await this.#request(() => this.#store.commit(drafts, this.#options))) return { result };
      throw new Conflict();
    } catch (error) {
      attempt.fail(error);
      if (!(error instanceof Conflict)) throw error;
      this.#conflicts += 1;
      return undefined;
    } finally {
      for (const { draft: { place }, describe, wasRead } of attempt.slots) {
        if (place.key) this.#keys.set(place.name, { place, describe, isRead: wasRead || this.#keys.get(place.name)?.isRead === true });
      }
      await this.#store.release();
    }
  }

  /** Reads the keys of the earlier attempts with one request. @param {Snapshot} snapshot */
  async #readAhead(snapshot) {
    const keys = [...this.#keys.values()];
    const read = keys.filter(({ isRead }) => isRead).map(({ place }) => place);
    if (read.length === 0) return;
    const adopt = async (/** @type {"read" | "hold"} */ how, /** @type {typeof read} */ places) => {
      snapshot.adopt(places, await this.#request(() => this.#store[how](places, this.#readOptions)));
    };
    if (this.#conflicts < CONFLICTS_BEFORE_TURN) return await adopt("read", read);
    // Without the keys that they only write, two transactions could wait for each other's turn. But the user may not be allowed to read those.
    await adopt("hold", keys.map(({ place }) => place)).catch((error) => {
      if (!(error instanceof NotApplied && error.isFinal && read.length < keys.length)) throw error;
      return adopt("hold", read);
    });
  }

  /** Joins the client's queues for all keys so far. It leaves the others first, or it would wait for itself. */
  async #queue() {
    if (this.#ticket?.size === this.#keys.size) return;
    this.#ticket?.leave();
    this.#ticket = this.#calls.keyTurns.join(Array.from(this.#keys.values(), ({ place }) => place));
    await this.#ticket.wait(this.#limit);
  }

  get #readOptions() {
    return { ...this.#options, timeoutMs: Math.max(1, Math.ceil(this.#deadline - performance.now())), within: this.#limit };
  }

  /** @template T @param {() => Promise<T>} send */
  async #request(send) {
    try {
      const response = await send();
      this.#calls.keyTurns.answered();
      return response;
    } catch (error) {
      if (this.#store.moveAfter(error)) throw new Conflict();
      if (isUnsupported(error)) throw needsUpgrade(error, "transactions over several maps need");
      throw this.#ticket && ranOutOfTime(error) ? this.#timedOut() : error;
    }
  }

  /** Throws if the call has to end. */
  #check() {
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
    const keys = [...this.#keys.values(), ...this.#current?.slots ?? []];
    const names = [...new Set(keys.map(({ describe }) => describe()))];
    const more = names.length > KEYS_NAMED_MAX ? ` and ${names.length - KEYS_NAMED_MAX} more` : "";
    const of = names.length > 0 ? ` of ${names.slice(0, KEYS_NAMED_MAX).join(", ")}${more}` : "";
    return timedOut(`the transaction${of} did not finish within ${this.#options.timeoutMs} ms, after ${this.#conflicts} conflicts`);
  }
}

/**
 * @template R
 * @param {import("./store.cjs").Requests} calls
 * @param {(tx: Transaction) => R} change
 * @param {Options} options
 */
const transactMaps = (calls, change, options) => new Call(calls, options).run(change);

exports.transactMaps = transactMaps;
