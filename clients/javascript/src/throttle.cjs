// Lets some calls run, while others wait for their turn.

"use strict";

const { Semaphore } = require("./waiting.cjs");
const { Patience } = require("./watchdog.cjs");

// What one client sends at the same time is limited, because all others wait for it.
const BYTES_MAX = 8 << 20;
const CALLS_MAX = 200;

/** @typedef {import("./waiting.cjs").Limit} Limit */

/** The time of a call begins with its turn. To wait for that has no limit as long as the servers answer other calls. */
class Turns {
  #room = new Semaphore(BYTES_MAX);
  #patience = new Patience(`${CALLS_MAX} other calls of this client`);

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
  take(share, timeoutMs, limit) {
    return this.#patience.wait(this.#room.take(share, limit), timeoutMs, limit);
  }

  /** @param {number} share */
  end(share) {
    this.#room.give(share);
  }

  /** A server has answered a call. */
  answered() {
    this.#patience.answered();
  }
}

exports.Turns = Turns;
