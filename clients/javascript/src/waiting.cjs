// Time limits, and ways to wait that end with them.
//
// Most calls end within milliseconds, and a timer for each would cost too much. So a limit is *young* for up to 50 ms, and one shared timer
// then gives the remaining ones their own. For example, 1,000 limits of 2 s start together, and 998 end after 3 ms. At 50 ms, the other
// two get timers of 1,950 ms.

"use strict";

const { performance } = require("node:perf_hooks");
const { clearTimeout, setImmediate, setTimeout } = require("node:timers");
const { Failed } = require("./attempts.cjs");
const { List } = require("./list.cjs");

const YOUNG_MS = 50;

/**
 * A time limit for what is waited for. It can also be stopped earlier.
 *
 * It is no `AbortSignal`, because that searches its listeners one by one, and thousands of calls can wait at the same time.
 */
class Limit {
  /** The limits that wait for their timer. @type {List<Limit>} */
  static #young = new List();
  /** Starts their timers. @type {NodeJS.Timeout | undefined} */
  static #aging;
  /** How many of them keep the process running. */
  static #youngHeld = 0;

  /** @type {import("./list.cjs").Item<Limit> | undefined} */
  #inYoung;
  #isHeld = false;
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #timeoutMs;
  #since = performance.now();
  #next;
  /** @type {List<(why: Failed) => void>} */
  #listeners = new List();
  /** Why it is over. @type {Failed | undefined} */
  #why;
  #leave;

  /**
   * @param {number} timeoutMs `Infinity`: it can only be stopped
   * @param {import("./attempts.cjs").Next} next what follows when the time is over
   * @param {Limit} [outer] a limit that ends this one, too
   */
  constructor(timeoutMs, next, outer) {
    this.#timeoutMs = timeoutMs;
    this.#next = next;
    if (timeoutMs <= YOUNG_MS) this.#startTimer(timeoutMs);
    else if (timeoutMs < Infinity) this.#joinYoung();
    this.#leave = outer?.onStop((why) => this.stop(why));
  }

  /** Keeps the process running until `end`. Nothing else in this package does. */
  hold() {
    if (this.#inYoung && !this.#isHeld && Limit.#youngHeld++ === 0) Limit.#aging?.ref();
    this.#isHeld = true;
    this.#timer?.ref();
    return this;
  }

  /** Starts the time again. That of an outer limit keeps running. */
  restart() {
    this.#since = performance.now();
    if (this.#timer) this.#startTimer(this.#timeoutMs);
  }

  /** @param {Failed} why */
  stop(why) {
    this.#why ??= why;
    for (const listener of this.#listeners.values()) listener(this.#why);
  }

  /** Throws if the limit is over. */
  check() {
    if (performance.now() >= this.#since + this.#timeoutMs) this.#timeOut();
    if (this.#why) throw this.#why;
  }

  /** Calls the listener when the limit is over, and returns what takes it back. @param {(why: Failed) => void} listener */
  onStop(listener) {
    if (this.#why) listener(this.#why);
    const item = this.#listeners.add(listener);
    return () => this.#listeners.delete(item);
  }

  /**
   * Settles like `promise`, or rejects when the limit is over.
   * @template T
   * @param {Promise<T>} promise
   * @returns {Promise<T>}
   */
  wait(promise) {
    return new Promise((resolve, reject) => {
      const leave = this.onStop(reject);
      promise.then(
        (value) => {
          leave();
          resolve(value);
        },
        (error) => {
          leave();
          reject(error);
        },
      );
    });
  }

  end() {
    this.#leaveYoung();
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#leave?.();
  }

  #joinYoung() {
    this.#inYoung = Limit.#young.add(this);
    Limit.#aging ??= setTimeout(Limit.#age, YOUNG_MS).unref();
  }

  /**
   * Timers count whole milliseconds. So an attempt that has the rest of its call's time ends just before the call, and its server is
   * avoided. Timers that start late must keep this order.
   */
  static #age() {
    Limit.#aging = undefined;
    const due = (/** @type {Limit} */ limit) => limit.#since + Math.floor(limit.#timeoutMs);
    for (const limit of Limit.#young.values().sort((a, b) => due(a) - due(b))) {
      limit.#startTimer(Math.ceil(due(limit) - performance.now()));
    }
  }

  #leaveYoung() {
    if (!this.#inYoung) return;
    Limit.#young.delete(this.#inYoung);
    this.#inYoung = undefined;
    if (this.#isHeld && --Limit.#youngHeld === 0) Limit.#aging?.unref();
  }

  /** @param {number} ms */
  #startTimer(ms) {
    this.#leaveYoung();
    clearTimeout(this.#timer);
    // If this process was busy, responses have arrived that it has not read yet. It does so before the immediate.
    // A timer can be almost a millisecond early.
    this.#timer = setTimeout(() => setImmediate(() => this.#timeOut()), Math.max(ms, 0) + 1);
    if (!this.#isHeld) this.#timer.unref();
  }

  #timeOut() {
    this.stop(new Failed(`no response within ${Math.round(this.#timeoutMs)} ms`, { next: this.#next, isTimeout: true }));
  }
}

/** The limits that each signal of a caller stops. One listener for all of them: Node.js warns of many. @type {WeakMap<AbortSignal, List<Limit>>} */
const limitsBySignal = new WeakMap();

/**
 * Stops the limit when the signal aborts, and returns what takes it back.
 * @param {Limit} limit
 * @param {AbortSignal} signal
 */
function stopOnAbort(limit, signal) {
  const stop = (/** @type {Limit} */ one) => one.stop(new Failed("the call was aborted", { next: "stop", cause: signal.reason }));
  if (signal.aborted) stop(limit);
  /** @type {List<Limit>} */
  const limits = limitsBySignal.getOrInsertComputed(signal, () => {
    signal.addEventListener("abort", () => limits.values().forEach(stop), { once: true });
    return new List();
  });
  const item = limits.add(limit);
  return () => limits.delete(item);
}

/** Wakes all who wait for a change. */
class Notifier {
  /** @type {(() => void)[]} */
  #waiting = [];

  /** Resolves at the next `notify`. @returns {Promise<void>} */
  next() {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  notify() {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}

exports.Limit = Limit;
exports.Notifier = Notifier;
exports.stopOnAbort = stopOnAbort;
