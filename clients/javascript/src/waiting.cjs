// Ways to wait that end when the caller's time does.

"use strict";

const { performance } = require("node:perf_hooks");
const { clearTimeout, setImmediate, setTimeout } = require("node:timers");
const { Failed } = require("./attempts.cjs");

/**
 * A time limit for what is waited for. It can also be stopped earlier.
 *
 * It does not use `AbortSignal` inside, in which listeners are looked for one by one: thousands of calls can wait at the same time.
 */
class Limit {
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #timeoutMs;
  #deadline;
  #next;
  /** One or two, as a rule: a set would cost more. @type {((why: Failed) => void)[]} */
  #listeners = [];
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
    this.#deadline = performance.now() + timeoutMs;
    this.#next = next;
    // If this process was busy, responses have arrived that it has not read yet. It does so before the immediate.
    // A timer can be almost a millisecond early.
    if (timeoutMs < Infinity) this.#timer = setTimeout(() => setImmediate(() => this.#timeOut()), timeoutMs + 1).unref();
    this.#leave = outer?.onStop((why) => this.stop(why));
  }

  /** Keeps the process running until `end`. Nothing else in this package does. */
  hold() {
    this.#timer?.ref();
    return this;
  }

  /** Starts the time again. That of an outer limit keeps running. */
  restart() {
    this.#deadline = performance.now() + this.#timeoutMs;
    this.#timer?.refresh();
  }

  /** @param {Failed} why */
  stop(why) {
    this.#why ??= why;
    for (const listener of [...this.#listeners]) listener(this.#why);
  }

  /** Throws if the limit is over. */
  check() {
    if (performance.now() >= this.#deadline) this.#timeOut();
    if (this.#why) throw this.#why;
  }

  /** Calls the listener when the limit is over, and returns what takes it back. @param {(why: Failed) => void} listener */
  onStop(listener) {
    if (this.#why) listener(this.#why);
    this.#listeners.push(listener);
    return () => {
      const at = this.#listeners.indexOf(listener);
      if (at >= 0) this.#listeners.splice(at, 1);
    };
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
    clearTimeout(this.#timer);
    this.#leave?.();
  }

  #timeOut() {
    this.stop(new Failed(`no response within ${Math.round(this.#timeoutMs)} ms`, { next: this.#next, isTimeout: true }));
  }
}

/** The limits that each signal of a caller stops. One listener for all of them: Node.js warns of many. @type {WeakMap<AbortSignal, Set<Limit>>} */
const limitsBySignal = new WeakMap();

/**
 * Stops the limit when the signal aborts, and returns what takes it back.
 * @param {Limit} limit
 * @param {AbortSignal} signal
 */
function stopOnAbort(limit, signal) {
  const stop = (/** @type {Limit} */ one) => one.stop(new Failed("the call was aborted", { next: "stop", cause: signal.reason }));
  if (signal.aborted) stop(limit);
  const limits = limitsBySignal.get(signal) ?? new Set();
  if (!limitsBySignal.has(signal)) {
    limitsBySignal.set(signal, limits);
    signal.addEventListener("abort", () => limits.forEach(stop), { once: true });
  }
  limits.add(limit);
  return () => limits.delete(limit);
}

/** Something that changes from time to time. */
class Changes {
  /** @type {(() => void)[]} */
  #waiting = [];

  /** Resolves at the next change. @returns {Promise<void>} */
  next() {
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  notify() {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}

/** @typedef {{ share: number, enter: () => void, isIn: boolean, isGone: boolean, next: Place | undefined }} Place */

/** Limits what is in progress at the same time. Others wait, in the order in which they came. */
class Room {
  #free;
  /** The queue is a linked list, because `shift` copies a long array. @type {Place | undefined} */
  #first;
  /** @type {Place | undefined} */
  #last;

  /** @param {number} size */
  constructor(size) {
    this.#free = size;
  }

  /** Takes a share if nobody has to wait for that. @param {number} share */
  takeAtOnce(share) {
    if (this.#first || share > this.#free) return false;
    this.#free -= share;
    return true;
  }

  /** @param {number} share @param {Limit} limit */
  async take(share, limit) {
    /** @type {Place} */
    const place = { share, enter: () => {}, isIn: false, isGone: false, next: undefined };
    const entered = new Promise((resolve) => (place.enter = () => resolve(undefined)));
    if (this.#last) this.#last.next = place;
    else this.#first = place;
    this.#last = place;
    this.give(0);
    if (place.isIn) return;
    try {
      await limit.wait(entered);
    } catch (error) {
      place.isGone = true;
      this.give(place.isIn ? share : 0);
      throw error;
    }
  }

  /** Returns a share, and lets in who fits. @param {number} share */
  give(share) {
    this.#free += share;
    for (let first = this.#first; first && (first.isGone || first.share <= this.#free); first = this.#first) {
      this.#first = first.next;
      if (!first.next) this.#last = undefined;
      if (first.isGone) continue;
      this.#free -= first.share;
      first.isIn = true;
      first.enter();
    }
  }
}

exports.Changes = Changes;
exports.Limit = Limit;
exports.Room = Room;
exports.stopOnAbort = stopOnAbort;
