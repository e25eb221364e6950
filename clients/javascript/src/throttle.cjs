// Limits the calls that a client has in progress, because the servers' other clients wait behind them.
//
// The shares of all running calls add up to at most 8 MiB, and each takes at least 1/200 of that. So 200 gets run at once, or 8 writes of
// 1 MiB. Further calls wait in order of arrival, and their timeout begins when they are admitted.

"use strict";

const { Semaphore } = require("./waiting.cjs");
const { Watchdog } = require("./watchdog.cjs");

const BYTES_MAX = 8 << 20;
const CALLS_MAX = 200;

/** @typedef {import("./waiting.cjs").Limit} Limit */

class Throttle {
  #semaphore = new Semaphore(BYTES_MAX);
  #watchdog = new Watchdog(`${CALLS_MAX} other calls of this client`);

  /** What a call with a request of so many bytes takes up. @param {number} bytes */
  share(bytes) {
    return Math.min(Math.max(bytes, BYTES_MAX / CALLS_MAX), BYTES_MAX);
  }

  /** Takes a share if that needs no wait. @param {number} share */
  takeAtOnce(share) {
    return this.#semaphore.takeAtOnce(share);
  }

  /**
   * Waits for a share, for as long as the servers answer other calls.
   * @param {number} share
   * @param {number} timeoutMs
   * @param {Limit} limit
   */
  take(share, timeoutMs, limit) {
    return this.#watchdog.wait(this.#semaphore.take(share, limit), timeoutMs, limit);
  }

  /** @param {number} share */
  end(share) {
    this.#semaphore.give(share);
  }

  /** A server has answered a call. */
  answered() {
    this.#watchdog.answered();
  }
}

exports.Throttle = Throttle;
