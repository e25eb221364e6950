// One call of `update` in a batch: its function, its time and its promise.

"use strict";

const { AsyncResource } = require("node:async_hooks");
const { Failed, TIMEOUT_MAX } = require("../attempts.cjs");
const { Limit } = require("../waiting.cjs");

/** A caller times out this much later than its request, because the error of the request says more. */
const GRACE_MS = 25;

/**
 * @typedef {object} Update
 * @property {(stored: import("../data.cjs").Bytes | undefined) => { bytes: import("../data.cjs").Bytes, value: any }} apply
 * @property {() => string} describe its key, for errors
 * @property {import("./store.cjs").Requests} calls those of its own client
 * @property {import("../client.cjs").PutOptions & { timeoutMs: number }} options
 */

class Caller {
  #now;
  #onStop;
  /** The function sees the `AsyncLocalStorage` of its caller. */
  #context = new AsyncResource("raftmap.update");
  #result = Promise.withResolvers();
  /** @type {Limit | undefined} */
  #timer;
  #until = 0;
  #leave = () => {};
  isOver = false;
  /** What its function has returned or thrown in this round. @type {{ value: unknown } | { error: unknown } | undefined} */
  outcome;
  /** Why it has to end as soon as its commit has. @type {Failed | undefined} */
  stopped;

  /**
   * @param {Update} update
   * @param {() => number} now the clock of its batch
   * @param {(caller: Caller, why: Failed) => void} onStop called when its time is over, its signal aborts, or its client is closed
   */
  constructor(update, now, onStop) {
    this.update = update;
    this.#now = now;
    this.#onStop = onStop;
    this.deadline = now() + update.options.timeoutMs;
    this.result = this.#result.promise;
  }

  start() {
    this.waitUntil(this.deadline);
    const limit = new Limit(Infinity, "stop");
    this.#leave = this.update.calls.enter(limit, this.update.options);
    limit.onStop((why) => this.isOver || this.#onStop(this, why));
  }

  /** Whether the current commit has its change. */
  get isWritten() {
    return this.outcome !== undefined && "value" in this.outcome;
  }

  /** Runs the function, and returns the new value unless it fails. @param {import("../data.cjs").Bytes | undefined} stored */
  run(stored) {
    try {
      const { bytes, value } = this.#context.runInAsyncScope(this.update.apply, undefined, stored);
      this.outcome = { value };
      return bytes;
    } catch (error) {
      this.outcome = { error };
      return undefined;
    }
  }

  /** Sets when its time is over, by the clock of its batch. @param {number} time */
  waitUntil(time) {
    const isSooner = !this.#timer || time < this.#until;
    this.#until = time;
    if (isSooner) this.#startTimer();
  }

  /** @param {{ value: unknown } | { error: unknown }} outcome */
  end(outcome) {
    this.isOver = true;
    this.#timer?.end();
    this.#leave();
    if ("value" in outcome) this.#result.resolve(outcome.value);
    else this.#result.reject(outcome.error);
  }

  #startTimer() {
    this.#timer?.end();
    const timer = this.#timer = new Limit(Math.min(this.#until - this.#now() + GRACE_MS, TIMEOUT_MAX), "stop").hold();
    timer.onStop(() => {
      if (this.isOver || timer !== this.#timer) return;
      if (this.#now() < this.#until + GRACE_MS) return this.#startTimer();
      const reason = `the update of ${this.update.describe()} did not finish within ${this.update.options.timeoutMs} ms`;
      this.#onStop(this, new Failed(reason, { next: "stop", code: "DEADLINE", isTimeout: true }));
    });
  }
}

exports.Caller = Caller;
exports.GRACE_MS = GRACE_MS;
