// Lets the updates of one client take turns for each key, so that they do not conflict with each other.

"use strict";

const { Failed } = require("../attempts.cjs");
const { NotApplied, RaftmapError } = require("../errors.cjs");
const { Patience } = require("../patience.cjs");
const { Limit, Room, stopOnAbort } = require("../waiting.cjs");

class KeyTurns {
  /** Only the keys that calls hold or wait for. @type {Map<string, { room: Room, calls: number }>} */
  #queues = new Map();
  #patience = new Patience("earlier updates of the same keys");

  /** How many keys are in use. */
  get size() {
    return this.#queues.size;
  }

  /**
   * Runs an action when the earlier ones for its keys have ended.
   * @template T
   * @param {string} map
   * @param {string[]} keys as they are stored, each once
   * @param {{ timeoutMs: number, signal?: AbortSignal }} options
   * @param {(leftMs: number) => Promise<T>} action `leftMs`: the timeout, less the time that it has waited while no server answered
   */
  async run(map, keys, { timeoutMs, signal }, action) {
    // In one order for all calls, so that none wait for each other.
    const names = keys.map((key) => JSON.stringify([map, key])).sort();
    const queues = names.map((name) => this.#join(name));
    let held = 0;
    try {
      while (held < queues.length && queues[held].room.takeAtOnce(1)) held += 1;
      const leftMs = held === queues.length ? timeoutMs : await this.#wait(timeoutMs, signal, async (limit) => {
        for (; held < queues.length; held += 1) await queues[held].room.take(1, limit);
      });
      return await this.#act(action, leftMs);
    } finally {
      queues.forEach((queue, at) => {
        if (at < held) queue.room.give(1);
        if (--queue.calls === 0) this.#queues.delete(names[at]);
      });
    }
  }

  /** A server has answered a transaction, so the calls that wait keep waiting. */
  answered() {
    this.#patience.answered();
  }

  /** @param {string} name */
  #join(name) {
    const queue = this.#queues.get(name) ?? { room: new Room(1), calls: 0 };
    this.#queues.set(name, queue);
    queue.calls += 1;
    return queue;
  }

  /** @param {number} timeoutMs @param {AbortSignal | undefined} signal @param {(limit: Limit) => Promise<void>} take */
  async #wait(timeoutMs, signal, take) {
    const limit = new Limit(Infinity, "stop");
    const ignoreSignal = signal && stopOnAbort(limit, signal);
    try {
      const leftMs = await this.#patience.wait(take(limit), timeoutMs, limit);
      // Otherwise, each of thousands of calls would still try for a moment.
      if (leftMs <= 0) throw new Failed(`no server has answered the earlier updates of the same keys for ${timeoutMs} ms`);
      return leftMs;
    } catch (error) {
      const { message, facts } = /** @type {Failed} */ (error);
      throw new NotApplied({ ...facts, reason: message, attempts: 0, isFinal: false });
    } finally {
      ignoreSignal?.();
    }
  }

  /** @template T @param {(leftMs: number) => Promise<T>} action @param {number} leftMs */
  async #act(action, leftMs) {
    try {
      const result = await action(leftMs);
      this.answered();
      return result;
    } catch (error) {
      if (!(error instanceof RaftmapError) || error.isFinal) this.answered();
      throw error;
    }
  }
}

exports.KeyTurns = KeyTurns;
