// The calls of one client queue for their keys, in order of arrival, so that they do not conflict with each other.
//
// Two calls collide on a key only if one writes it and the other reads it. A call runs once no earlier one collides with it. If A and B only
// read a key, C writes it and D reads it, then A and B run together, then C, and then D.

"use strict";

const { Failed } = require("../attempts.cjs");
const { List } = require("../list.cjs");
const { Limit, stopOnAbort } = require("../waiting.cjs");
const { Watchdog } = require("../watchdog.cjs");

/** @typedef {import("./draft.cjs").Place} Place */
/** What a call does with a key. @typedef {{ place: Place, reads: boolean, writes: boolean }} Use */
/** One call in one queue. @typedef {{ use: Use, isAdmitted: boolean, onAdmitted: () => void }} Member */

/** @param {Use} one @param {Use} other */
const collide = (one, other) => (one.reads && other.writes) || (one.writes && other.reads);

/** The use of a key by an update, or by a map's `transact`. @param {Place} place @returns {Use} */
const rewriting = (place) => ({ place, reads: true, writes: true });

/** The calls for one key. */
class Queue {
  /** The first of these collides with the admitted calls. @type {List<Member>} */
  #waiting = new List();
  /** No two admitted calls collide, so they all use the key in this way. @type {Use | undefined} */
  #admittedUse;
  #admittedCount = 0;
  /** How many calls read the key, admitted or not. */
  readers = 0;
  /** The owner of the last ticket. @type {object | undefined} */
  lastOwner;

  get isEmpty() {
    return this.#admittedCount === 0;
  }

  /** Adds a call, and returns what removes it. @param {Use} use @param {() => void} onAdmitted */
  add(use, onAdmitted) {
    const member = { use, isAdmitted: false, onAdmitted };
    const item = this.#waiting.add(member);
    this.readers += Number(use.reads);
    this.#admit();
    return () => {
      this.readers -= Number(use.reads);
      if (!member.isAdmitted) this.#waiting.delete(item);
      else if (--this.#admittedCount === 0) this.#admittedUse = undefined;
      this.#admit();
    };
  }

  #admit() {
    for (let next = this.#waiting.first; next; next = this.#waiting.first) {
      if (this.#admittedUse && collide(this.#admittedUse, next.use)) return;
      this.#waiting.deleteFirst();
      this.#admittedUse = next.use;
      this.#admittedCount += 1;
      next.isAdmitted = true;
      next.onAdmitted();
    }
  }
}

/**
 * The position of one call in the queues of its keys. It joins all at once, so that it waits only for earlier calls. One key after the other,
 * the waits would multiply.
 */
class Ticket {
  #uses;
  #leaves;
  /** How many queues have not admitted it. */
  #behind;
  /** @type {((value?: undefined) => void) | undefined} */
  #wake;

  /** @param {Use[]} uses @param {(use: Use, onAdmitted: () => void) => () => void} join returns what leaves the queue */
  constructor(uses, join) {
    this.#uses = new Map(uses.map((use) => [use.place.name, use]));
    this.#behind = uses.length;
    this.#leaves = uses.map((use) => join(use, () => --this.#behind === 0 && this.#wake?.()));
  }

  /** Whether the call may run. */
  get isAdmitted() {
    return this.#behind === 0;
  }

  /** How the call has queued for a key, if it has. @param {Place} place */
  useOf({ name }) {
    return this.#uses.get(name);
  }

  /** @param {Limit} limit */
  async wait(limit) {
    if (!this.isAdmitted) await limit.wait(new Promise((resolve) => (this.#wake = resolve)));
  }

  leave() {
    for (const leave of this.#leaves.splice(0)) leave();
  }
}

class KeyQueues {
  /** No queue is empty. @type {Map<string, Queue>} */
  #queues = new Map();
  #watchdog = new Watchdog("earlier updates of the same keys");

  /** How many keys are in use. */
  get size() {
    return this.#queues.size;
  }

  /**
   * Whether a commit would change a key that another queued call reads, without having queued to write it.
   * @param {Ticket | undefined} ticket
   * @param {Place[]} written
   */
  mustYield(ticket, written) {
    return written.some((place) => {
      const own = ticket?.useOf(place);
      return !own?.writes && (this.#queues.get(place.name)?.readers ?? 0) > (own?.reads ? 1 : 0);
    });
  }

  /** The owner of the last ticket for this key. @param {Place} place */
  lastOwner({ name }) {
    return this.#queues.get(name)?.lastOwner;
  }

  /** @param {Use[]} uses each key once @param {object} [owner] */
  join(uses, owner) {
    return new Ticket(uses, (use, onAdmitted) => {
      const { name } = use.place;
      const queue = this.#queues.getOrInsertComputed(name, () => new Queue());
      queue.lastOwner = owner;
      const remove = queue.add(use, onAdmitted);
      return () => {
        remove();
        if (queue.isEmpty) this.#queues.delete(name);
      };
    });
  }

  /** A server has answered a transaction, so the calls that wait keep waiting. */
  answered() {
    this.#watchdog.answered();
  }

  /**
   * Waits until a ticket is admitted, for as long as the servers answer the earlier calls. Returns the timeout, less the time that has
   * passed without an answer.
   * @param {Ticket} ticket
   * @param {{ timeoutMs: number, signal?: AbortSignal }} options
   */
  async wait(ticket, { timeoutMs, signal }) {
    const limit = new Limit(Infinity, "stop");
    const ignoreSignal = signal && stopOnAbort(limit, signal);
    try {
      const leftMs = await this.#watchdog.wait(ticket.wait(limit), timeoutMs, limit);
      // Otherwise, each of thousands of calls would still try for a moment.
      if (leftMs <= 0) throw new Failed(`no server has answered the earlier updates of the same keys for ${timeoutMs} ms`);
      return leftMs;
    } catch (error) {
      throw /** @type {Failed} */ (error).toError();
    } finally {
      ignoreSignal?.();
    }
  }
}

exports.KeyQueues = KeyQueues;
exports.rewriting = rewriting;
exports.Ticket = Ticket;
