// A watch that runs: what `Client.watch` returns.

"use strict";

const { uptimeMs } = require("../clock.cjs");

// How long a server waits for the next change. One that is cut off from the others is left soon after that.
const WAIT_MS = 2000;
const ATTEMPT_TIMEOUT_MAX_MS = 60_000;

/** @typedef {import("./watch.cjs").Changes} Changes */
/** @typedef {{ page: any, isSlow: boolean }} Polled */
/**
 * What a watch uses of `Calls`.
 * @typedef {object} Watcher
 * @property {() => (message: any, options: import("../client.cjs").CallOptions) => Promise<Polled>} watcher
 * @property {boolean} isClosed
 */

/**
 * The changes of a watch, for `for await`. If no server answers in time, the loop ends with an error. Another loop over the same watch
 * continues where it was: nothing is missing then.
 * @implements {AsyncGenerator<Changes, void, undefined>}
 */
class Watching {
  #watch;
  #page;
  #options;
  #isClosed;
  #isOver = false;
  #confirmedAt = uptimeMs();
  /** Ends when the step before has ended. @type {Promise<unknown>} */
  #before = Promise.resolve();

  /**
   * @param {Watcher} calls
   * @param {import("./watch.cjs").Watch} watch
   * @param {{ timeoutMs: number | undefined, attemptTimeoutMs: number, signal: AbortSignal | undefined }} options
   */
  constructor(calls, watch, options) {
    this.#watch = watch;
    this.#page = calls.watcher();
    this.#options = options;
    this.#isClosed = () => this.#isOver || calls.isClosed || options.signal?.aborted === true;
  }

  /** Nothing is missing up to this revision. It also rises while nothing changes. */
  get revision() {
    return this.#watch.revision;
  }

  /** The cluster's time, as in `Changes.timeMs`. It can also rise while nothing changes. */
  get timeMs() {
    return this.#watch.timeMs;
  }

  /** How long ago a server has confirmed that nothing is missing up to `revision`. */
  get ageMs() {
    return uptimeMs() - this.#confirmedAt;
  }

  /** Waits for the next batch of changes. @returns {Promise<IteratorResult<Changes, void>>} */
  next() {
    const step = this.#before.then(() => this.#next());
    this.#before = step.catch(() => {});
    return step;
  }

  /** @returns {Promise<IteratorResult<Changes, void>>} */
  async #next() {
    for (let step; (step = await this.#poll(WAIT_MS)); ) {
      if (step.changes) return { done: false, value: step.changes };
    }
    return { done: true, value: undefined };
  }

  /** For a mirror, which also needs the confirmations without changes. @internal @param {Watching} watching @param {number} [waitMs] */
  static poll(watching, waitMs = WAIT_MS) {
    return watching.#poll(waitMs);
  }

  /** Waits until a server confirms that nothing is missing. Nothing once the watch has ended. @param {number} waitMs */
  async #poll(waitMs) {
    while (!this.#isClosed()) {
      const { attemptTimeoutMs } = this.#options;
      try {
        const { page, isSlow } = await this.#page({ ...this.#watch.message, waitMs }, this.#options);
        const changes = page && this.#watch.take(page);
        if (Number(page?.through) > 0) {
          this.#confirmedAt = uptimeMs();
          return { changes: /** @type {Changes | undefined} */ (changes) };
        }
        // The page is too large for the time that it had.
        if (isSlow) this.#options = { ...this.#options, attemptTimeoutMs: Math.min(2 * attemptTimeoutMs, ATTEMPT_TIMEOUT_MAX_MS) };
      } catch (error) {
        if (!this.#isClosed()) throw error;
      }
    }
    return undefined;
  }

  /** Ends the watch, as `break` does. @returns {Promise<IteratorResult<Changes, void>>} */
  async return() {
    this.#isOver = true;
    return { done: true, value: undefined };
  }

  /** Ends the watch, and rejects with this error. @param {unknown} error @returns {Promise<IteratorResult<Changes, void>>} */
  async throw(error) {
    this.#isOver = true;
    throw error;
  }

  /** Continues after the last batch that the watch has returned. */
  [Symbol.asyncIterator]() {
    return this;
  }

  /** Ends the watch at the end of a block with `await using`. */
  async [Symbol.asyncDispose]() {
    await this.return();
  }
}

exports.Watching = Watching;
