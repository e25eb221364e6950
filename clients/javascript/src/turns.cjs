// Lets some calls run, while others wait for their turn.

"use strict";

const { performance } = require("node:perf_hooks");
const { clearInterval, setInterval } = require("node:timers");
const { Failed } = require("./attempts.cjs");
const { Room } = require("./waiting.cjs");

// What one client sends at the same time is limited, because all others wait for it.
const BYTES_MAX = 8 << 20;
const CALLS_MAX = 200;

const LOOK_EVERY_MS = 100;

/** @typedef {import("./waiting.cjs").Limit} Limit */

/**
 * The time of a call begins with its turn. To wait for that has no limit as long as the servers answer other calls.
 *
 * A program that starts tens of thousands of calls at once is busy for seconds, and reads no answer meanwhile. That time does not count.
 */
class Turns {
  #room = new Room(BYTES_MAX);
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

  /** What a call with a request of so many bytes takes up. @param {number} bytes */
  share(bytes) {
    return Math.min(Math.max(bytes, BYTES_MAX / CALLS_MAX), BYTES_MAX);
  }

  /** Takes a turn if nobody waits for one. @param {number} share */
  takeAtOnce(share) {
    return this.#room.takeAtOnce(share);
  }

  /**
   * Waits for a turn.
   * @param {number} share
   * @param {number} timeoutMs
   * @param {Limit} limit
   */
  async take(share, timeoutMs, limit) {
    if (!this.#looking) {
      this.#count();
      this.#looking = setInterval(() => this.#look(), LOOK_EVERY_MS).unref();
    }
    const waiting = { limit, since: this.#now, timeoutMs };
    this.#waiting.add(waiting);
    this.#shortestMs = Math.min(this.#shortestMs, timeoutMs);
    try {
      await this.#room.take(share, limit);
    } finally {
      this.#waiting.delete(waiting);
    }
  }

  /** @param {number} share */
  end(share) {
    this.#room.give(share);
  }

  /** A server has answered a call. */
  answered() {
    this.#answeredAt = this.#now;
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
        const reason = `${CALLS_MAX} other calls of this client are in progress, and no server has answered any for ${timeoutMs} ms`;
        limit.stop(new Failed(reason, { next: "stop" }));
      }
    }
  }
}

exports.Turns = Turns;
