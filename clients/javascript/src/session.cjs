// Decides which tag a write carries. The servers apply a write once, however often it arrives with the same tag.
//
// The servers keep the responses of a session from the lowest sequence on that the client still needs. So the limit is on the distance
// between the sequences in progress, not on their number. For example, with a limit of 4, write 1 hangs while 2, 3 and 4 end. Write 5 still
// has to wait for write 1.

"use strict";

class Session {
  #id;
  #span;
  #next = 1;
  /** Sequences of the writes in progress, lowest first. @type {Set<number>} */
  #open = new Set();

  /** @param {{ sessionId: string, maxInFlight?: number }} opened the response to `OpenSession` */
  constructor({ sessionId, maxInFlight = 1 }) {
    this.#id = sessionId;
    this.#span = Math.max(1, maxInFlight);
  }

  get #lowest() {
    const [lowest = this.#next] = this.#open;
    return lowest;
  }

  /** The sequence of a new write. Nothing if the oldest write in progress has to end first. */
  begin() {
    if (this.#next - this.#lowest >= this.#span) return undefined;
    this.#open.add(this.#next);
    return this.#next++;
  }

  /** The tag for the next attempt of a write. @param {number} sequence */
  tag(sequence) {
    return { sessionId: this.#id, sequence: `${sequence}`, acknowledgedBelow: `${this.#lowest}` };
  }

  /** The client no longer needs the response of this write. @param {number} sequence */
  end(sequence) {
    this.#open.delete(sequence);
  }
}

exports.Session = Session;
