// Opens sessions for writes.

"use strict";

const { performance } = require("node:perf_hooks");
const { Failed } = require("./attempts.cjs");
const { Session } = require("./session.cjs");
const { Notifier } = require("./waiting.cjs");

/** @typedef {import("./runner.cjs").Call} Call */
/** @typedef {{ session: Session, sequence: number }} Place */

/** A session, which is opened when a write needs it, and again when the servers have forgotten it. */
class Sessions {
  #network;
  /** @type {Session | undefined} */
  #session;
  /** @type {Promise<Session> | undefined} */
  #opening;
  #writeEnded = new Notifier();

  /** @param {import("./network/network.cjs").Network} network */
  constructor(network) {
    this.#network = network;
  }

  /** A sequence for a new write. @param {Call} call @returns {Promise<Place>} */
  async begin(call) {
    for (;;) {
      const session = this.#session ?? await this.#open(call);
      const sequence = session.begin();
      if (sequence) return { session, sequence };
      await call.limit.wait(this.#writeEnded.next());
    }
  }

  /** The write has ended. @param {Place} place */
  end({ session, sequence }) {
    session.end(sequence);
    this.#writeEnded.notify();
  }

  /** The servers do not know the session of this write any more. @param {Place} place */
  forget({ session }) {
    if (this.#session === session) this.#session = undefined;
  }

  /** Opens a session, one for all waiting writes. @param {Call} call */
  async #open({ attempts, limit }) {
    const connection = await this.#network.pick(false, limit);
    // Within the time of this call, so that it gets the server's reason. Those that have more time try again.
    const timeoutMs = attempts.attemptTimeoutMs(performance.now(), 0, 0, this.#network.hasOneMember);
    const open = async () => {
      try {
        return (this.#session = new Session(await connection.call("Map/OpenSession", "{}", timeoutMs)));
      } catch (error) {
        this.#network.learn(connection, error);
        // The write itself was not sent. A session that nobody uses expires.
        throw error instanceof Failed ? error.with({ maybeApplied: false }) : error;
      } finally {
        this.#opening = undefined;
      }
    };
    return await limit.wait(this.#opening ??= open());
  }
}

exports.Sessions = Sessions;
