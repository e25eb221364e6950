// Ends calls that wait for their turn behind calls that get no response.

"use strict";

const { performance } = require("node:perf_hooks");
const { clearInterval, setInterval } = require("node:timers");
const { Failed } = require("./attempts.cjs");

const LOOK_EVERY_MS = 100;

/** @typedef {import("./waiting.cjs").Limit} Limit */

/**
 * A call waits without limit as long as the servers answer the calls before it.
 *
 * A program that starts tens of thousands of calls at once is busy for seconds, and reads no answer meanwhile. That time does not count.
 */
class Patience {
  #others;
  /** @type {Set<{ limit: Limit, since: number, timeoutMs: number }>} */
  #waiting = new Set();
  /** No call that waits has a shorter timeout. While the servers answer within it, the calls cost nothing. */
  #shortestMs = Infinity;
  /** When the last look was, by the system's clock and by that of `#now`. */
  #lookedAt = performance.now();
  #counted = 0;
  #answeredAt = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #looking;

  /** @param {string} others what the calls wait for, as their error says */
  constructor(others) {
    this.#others = others;
  }

  /**
   * Waits for a turn, and stops the limit if no server answers for `timeoutMs`. Returns how much of that time is left.
   * @param {Promise<unknown>} turn which fails when the limit is stopped
   * @param {number} timeoutMs
   * @param {Limit} limit
   */
  async wait(turn, timeoutMs, limit) {
    if (!this.#looking) {
      this.#count();
      this.#looking = setInterval(() => this.#look(), LOOK_EVERY_MS).unref();
    }
    const waiting = { limit, since: this.#now, timeoutMs };
    this.#waiting.add(waiting);
    this.#shortestMs = Math.min(this.#shortestMs, timeoutMs);
    try {
      await turn;
      return Math.max(waiting.since, this.#answeredAt) + timeoutMs - this.#now;
    } finally {
      this.#waiting.delete(waiting);
    }
  }

  /** A server has answered a call. */
  answered() {
    if (this.#looking) this.#answeredAt = this.#now;
  }

  /** A clock that stops while a look is overdue. */
  get #now() {
    return this.#counted + Math.min(performance.now() - this.#lookedAt, 2 * LOOK_EVERY_MS);
  }

  #count() {
    this.#counted = this.#now;
    this.#lookedAt = performance.now();
  }

  #look() {
    this.#count();
    if (this.#counted >= this.#answeredAt + this.#shortestMs) this.#expire();
    if (this.#waiting.size > 0) return;
    clearInterval(this.#looking);
    this.#looking = undefined;
  }

  #expire() {
    this.#shortestMs = Infinity;
    for (const { limit, since, timeoutMs } of this.#waiting) {
      if (this.#counted < Math.max(since, this.#answeredAt) + timeoutMs) {
        this.#shortestMs = Math.min(this.#shortestMs, timeoutMs);
      } else {
        limit.stop(new Failed(`${this.#others} are in progress, and no server has answered any for ${timeoutMs} ms`, { next: "stop" }));
      }
    }
  }
}

exports.Patience = Patience;
