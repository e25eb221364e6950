// Limits the calls that a client has in progress, because the servers' other clients wait behind them.
//
// The shares of all running calls add up to at most 8 MiB, and each takes at least 1/200 of that. So 200 gets run at once, or 8 writes of
// 1 MiB. Further calls wait in order of arrival, and their timeout begins when they are admitted.

"use strict";

const { List } = require("./list.cjs");
const { Watchdog } = require("./watchdog.cjs");

const BYTES_MAX = 8 << 20;
const CALLS_MAX = 200;

/** @typedef {import("./waiting.cjs").Limit} Limit */

class Throttle {
  #free = BYTES_MAX;
  /** @type {List<{ share: number, resolve: (value?: unknown) => void, isAdmitted: boolean }>} */
  #waiting = new List();
  #watchdog = new Watchdog(`${CALLS_MAX} other calls of this client`);

  /** What a call with a request of so many bytes takes up. @param {number} bytes */
  share(bytes) {
    return Math.min(Math.max(bytes, BYTES_MAX / CALLS_MAX), BYTES_MAX);
  }

  /** Takes a share if that needs no wait. @param {number} share */
  takeAtOnce(share) {
    if (this.#waiting.first || share > this.#free) return false;
    this.#free -= share;
    return true;
  }

  /**
   * Waits for a share, for as long as the servers answer other calls.
   * @param {number} share
   * @param {number} timeoutMs
   * @param {Limit} limit
   */
  async take(share, timeoutMs, limit) {
    if (this.takeAtOnce(share)) return;
    const { promise, resolve } = Promise.withResolvers();
    const waiter = { share, resolve, isAdmitted: false };
    const item = this.#waiting.add(waiter);
    try {
      await this.#watchdog.wait(limit.wait(promise), timeoutMs, limit);
    } catch (error) {
      this.#waiting.delete(item);
      this.end(waiter.isAdmitted ? share : 0);
      throw error;
    }
  }

  /** Returns a share, and admits the waiters that fit now. @param {number} share */
  end(share) {
    this.#free += share;
    for (let next = this.#waiting.first; next && next.share <= this.#free; next = this.#waiting.first) {
      this.#waiting.deleteFirst();
      this.#free -= next.share;
      next.isAdmitted = true;
      next.resolve();
    }
  }

  /** A server has answered a call. */
  answered() {
    this.#watchdog.answered();
  }
}

exports.Throttle = Throttle;
