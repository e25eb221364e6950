// The cluster's time, by which the entries of a mirror expire, also while no server responds.
//
// The messages of a watch only say up to when keys have expired, and that time stands still in an idle cluster. For example, a key has 60 s
// to live, nothing is written for 50 s, and then the servers fail. By the last message alone, the key would live for another 60 s. So the
// servers are also asked for their time. Both are lower bounds, and both advance with a clock that the wall clock does not move.

"use strict";

const { uptimeMs } = require("../clock.cjs");

// Milliseconds.
const REFRESH_EVERY = 10_000; // clocks drift, and a time that runs ahead would hide keys that are renewed in time
const GAP = 3000; // between two confirmations, which come every 2 s

class ClusterTime {
  #ask;
  /** The cluster's time less `uptimeMs`: by the last confirmation, and by the last response to `ask`. */
  #confirmedOffset = -Infinity;
  #askedOffset = -Infinity;
  #confirmedAt = -Infinity;
  #refreshAt = -Infinity;

  /** @param {() => Promise<{ clusterTimeMs?: string }>} ask */
  constructor(ask) {
    this.#ask = ask;
  }

  /** In milliseconds since 1970. */
  get nowMs() {
    return uptimeMs() + Math.max(this.#confirmedOffset, this.#askedOffset);
  }

  /** A server has confirmed the copy. @param {number} timeMs @param {boolean} isReset */
  confirm(timeMs, isReset) {
    const now = uptimeMs();
    // The cluster's time may have been corrected, or may have stood still in an outage.
    if (isReset || now > this.#confirmedAt + GAP) this.#refreshAt = -Infinity;
    this.#confirmedAt = now;
    this.#confirmedOffset = timeMs - now;
  }

  /** Asks for the time, if that is due. Never rejects. */
  async refresh() {
    if (uptimeMs() < this.#refreshAt) return;
    this.#refreshAt = uptimeMs() + REFRESH_EVERY;
    try {
      const { clusterTimeMs = "0" } = await this.#ask();
      this.#askedOffset = Number(clusterTimeMs) - uptimeMs();
    } catch (error) {
      // The watch reports the failure of a server, and its next confirmation leads here again.
      if (!(/** @type {{ isFinal?: boolean }} */ (error).isFinal)) this.#refreshAt = -Infinity;
    }
  }
}

exports.ClusterTime = ClusterTime;
