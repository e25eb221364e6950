// Fails the calls that wait in a queue of the client while no server answers.
//
// A queued call fails only after a whole timeout without any answer. While the servers answer the calls before it, it waits without limit.
//
// For example, a call with a timeout of 10 s joins a queue at 0 s. Other calls get answers at 4 s and at 12 s, so it still waits at 20 s. If
// no further answer comes, it fails at 22 s.

"use strict";

const { performance } = require("node:perf_hooks");
const { clearInterval, setInterval } = require("node:timers");
const { Failed } = require("./attempts.cjs");

const TICK_MS = 100;

/** @typedef {import("./waiting.cjs").Limit} Limit */

class Watchdog {
  #others;
  /** @type {Set<{ limit: Limit, since: number, timeoutMs: number }>} */
  #waiting = new Set();
  /** No waiting call has a shorter timeout. While the last answer is more recent than that, a tick need not visit the calls. */
  #shortestMs = Infinity;
  /** The time of the last tick, by `performance.now()`. */
  #tickedAt = performance.now();
  /** The times of the last tick and of the last answer, by `#now`. */
  #elapsedMs = 0;
  #answeredAt = 0;
  /** It runs only while calls wait. @type {NodeJS.Timeout | undefined} */
  #timer;

  /** @param {string} others what the calls wait for, as their error says */
  constructor(others) {
    this.#others = others;
  }

  /**
   * Waits until a queue admits a call, and stops its limit if no server answers for `timeoutMs`. Returns how much of that time is left.
   * @param {Promise<unknown>} admission which rejects when the limit is stopped
   * @param {number} timeoutMs
   * @param {Limit} limit
   */
  async wait(admission, timeoutMs, limit) {
    if (!this.#timer) {
      this.#advance();
      this.#timer = setInterval(() => this.#tick(), TICK_MS).unref();
    }
    const waiting = { limit, since: this.#now, timeoutMs };
    this.#waiting.add(waiting);
    this.#shortestMs = Math.min(this.#shortestMs, timeoutMs);
    try {
      await admission;
      return Math.max(waiting.since, this.#answeredAt) + timeoutMs - this.#now;
    } finally {
      this.#waiting.delete(waiting);
    }
  }

  /** A server has answered a call, so the timeouts of all waiting calls start again. */
  answered() {
    if (this.#timer) this.#answeredAt = this.#now;
  }

  /**
   * Elapsed time. A stall of the event loop counts as 200 ms at most: a program that starts 50,000 calls at once reads no answer for seconds,
   * although the servers work.
   */
  get #now() {
    return this.#elapsedMs + Math.min(performance.now() - this.#tickedAt, 2 * TICK_MS);
  }

  #advance() {
    this.#elapsedMs = this.#now;
    this.#tickedAt = performance.now();
  }

  #tick() {
    this.#advance();
    if (this.#elapsedMs >= this.#answeredAt + this.#shortestMs) this.#expire();
    if (this.#waiting.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #expire() {
    this.#shortestMs = Infinity;
    for (const { limit, since, timeoutMs } of this.#waiting) {
      if (this.#elapsedMs < Math.max(since, this.#answeredAt) + timeoutMs) {
        this.#shortestMs = Math.min(this.#shortestMs, timeoutMs);
      } else {
        limit.stop(new Failed(`${this.#others} are in progress, and no server has answered any for ${timeoutMs} ms`, { next: "stop" }));
      }
    }
  }
}

exports.Watchdog = Watchdog;
