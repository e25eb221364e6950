// Lets the updates of one client take turns for each key, so that they do not conflict with each other.

"use strict";

const { Failed } = require("../attempts.cjs");
const { RaftmapError } = require("../errors.cjs");
const { List } = require("../list.cjs");
const { Patience } = require("../patience.cjs");
const { Limit, stopOnAbort } = require("../waiting.cjs");

/** @typedef {import("./draft.cjs").Place} Place */
/** `lastOwner`: whoever joined last. @typedef {{ tickets: List<Ticket>, lastOwner?: object }} Queue */

/**
 * The place of one call in the queues of its keys. It joins all at once, so that it waits only for earlier calls. One key after the other,
 * the waits would multiply.
 */
class Ticket {
  #places;
  #onLeft;
  /** In how many queues it is not the first. */
  #behind;
  /** @type {((value?: undefined) => void) | undefined} */
  #wake;
  #isLeft = false;

  /** @param {Queue[]} queues @param {() => void} onLeft */
  constructor(queues, onLeft) {
    this.#behind = queues.filter(({ tickets }) => tickets.first).length;
    this.#places = queues.map(({ tickets }) => ({ tickets, item: tickets.add(this) }));
    this.#onLeft = onLeft;
  }

  /** The number of keys. */
  get size() {
    return this.#places.length;
  }

  /** Whether the call has its turn for all keys. */
  get isHeld() {
    return this.#behind === 0;
  }

  /** @param {Limit} limit */
  async wait(limit) {
    if (!this.isHeld) await limit.wait(new Promise((resolve) => (this.#wake = resolve)));
  }

  leave() {
    if (this.#isLeft) return;
    this.#isLeft = true;
    for (const { tickets, item } of this.#places) {
      const wasFirst = tickets.first === this;
      tickets.delete(item);
      const next = tickets.first;
      if (wasFirst && next && --next.#behind === 0) next.#wake?.();
    }
    this.#onLeft();
  }
}

class KeyTurns {
  /** Only the keys that calls hold or wait for. @type {Map<string, Queue>} */
  #queues = new Map();
  #patience = new Patience("earlier updates of the same keys");

  /** How many keys are in use. */
  get size() {
    return this.#queues.size;
  }

  /** Whether a call holds this key or waits for it. @param {Place} place */
  isBusy({ name }) {
    return this.#queues.has(name);
  }

  /** The owner of the last ticket for this key. @param {Place} place */
  lastOwner({ name }) {
    return this.#queues.get(name)?.lastOwner;
  }

  /** @param {Place[]} places each once @param {object} [owner] */
  join(places, owner) {
    const names = places.map(({ name }) => name);
    const queues = names.map((name) => {
      /** @type {Queue} */
      const queue = this.#queues.get(name) ?? { tickets: new List() };
      this.#queues.set(name, queue);
      queue.lastOwner = owner;
      return queue;
    });
    return new Ticket(queues, () => queues.forEach((queue, at) => !queue.tickets.first && this.#queues.delete(names[at])));
  }

  /**
   * Runs an action when the earlier ones for its keys have ended. It waits as long as the servers answer those.
   * @template T
   * @param {Place[]} places each once
   * @param {{ timeoutMs: number, signal?: AbortSignal }} options
   * @param {(leftMs: number) => Promise<T>} action `leftMs`: the timeout, less the time that it has waited while no server answered
   */
  async run(places, { timeoutMs, signal }, action) {
    const ticket = this.join(places);
    try {
      return await this.#act(action, ticket.isHeld ? timeoutMs : await this.#wait(ticket, timeoutMs, signal));
    } finally {
      ticket.leave();
    }
  }

  /** A server has answered a transaction, so the calls that wait keep waiting. */
  answered() {
    this.#patience.answered();
  }

  /** @param {Ticket} ticket @param {number} timeoutMs @param {AbortSignal | undefined} signal */
  async #wait(ticket, timeoutMs, signal) {
    const limit = new Limit(Infinity, "stop");
    const ignoreSignal = signal && stopOnAbort(limit, signal);
    try {
      const leftMs = await this.#patience.wait(ticket.wait(limit), timeoutMs, limit);
      // Otherwise, each of thousands of calls would still try for a moment.
      if (leftMs <= 0) throw new Failed(`no server has answered the earlier updates of the same keys for ${timeoutMs} ms`);
      return leftMs;
    } catch (error) {
      throw /** @type {Failed} */ (error).toError();
    } finally {
      ignoreSignal?.();
    }
  }

  /** @template T @param {(leftMs: number) => Promise<T>} action @param {number} leftMs */
  async #act(action, leftMs) {
    try {
      const result = await action(leftMs);
      this.answered();
      return result;
    } catch (error) {
      if (!(error instanceof RaftmapError) || error.isFinal) this.answered();
      throw error;
    }
  }
}

exports.KeyTurns = KeyTurns;
exports.Ticket = Ticket;
