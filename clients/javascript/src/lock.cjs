// Locks: a key that one program holds, and renews as long as it needs it.
//
// There is nothing else to a lock than a key that expires, so programs without this client can take part.

"use strict";

const { randomBytes } = require("node:crypto");
const { getEventListeners } = require("node:events");
const { requireOptions } = require("./arguments.cjs");
const { Failed } = require("./attempts.cjs");
const { atUptime, uptimeMs } = require("./clock.cjs");
const { CALL_OPTIONS, absent, del, extend, hasRevision, put } = require("./data.cjs");
const { NotApplied, NotFree } = require("./errors.cjs");
const { dataJson, number } = require("./json.cjs");
const { outsideTransaction, refuseInTransactions } = require("./outside.cjs");
const { run, runWhenTrue } = require("./transaction.cjs");
const { placeOf, refuseNested } = require("./typed/draft.cjs");
const { transactMaps } = require("./typed/tx.cjs");
const { Limit } = require("./waiting.cjs");

/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./typed/store.cjs").Requests} Requests */
/** @typedef {import("./data.cjs").Data} Data */
/** @typedef {{ key: Data, token: bigint, ttlMs: number }} Held */

// Milliseconds.
const TTL = 15_000;
const RETRY_PAUSE = 200; // after a renewal that failed: what cannot be done may be possible in a moment, as when rights are changed
const FREE_TIMEOUT = 2000; // of a lock whose caller has given up
const LONGEST_THIRD = 24 * 60 * 60 * 1000; // what a timer can take is limited

/** How often a lock is renewed, and half of the time after which it counts as lost. @param {number} ttlMs */
const third = (ttlMs) => Math.min(ttlMs / 3, LONGEST_THIRD);

/** @param {Data} key */
const name = (key) => JSON.stringify(typeof key === "string" ? key : Buffer.from(key).toString());

/**
 * @typedef {object} OwnLockOptions
 * @property {number} [ttlMs] After how many milliseconds others can take the lock if this program fails: 15,000 by default.
 * @property {Data} [value] What the key holds meanwhile, for others to read. By default, a random number.
 * @property {number} [waitMs] How long to wait for the lock if it is not free. Without it, there is no limit; 0: do not wait.
 * @typedef {CallOptions & OwnLockOptions} LockOptions
 */

/**
 * Takes a lock once it is free.
 * @param {Requests} calls
 * @param {Data} key
 * @param {LockOptions} options
 */
async function take(calls, key, { ttlMs = TTL, value = randomBytes(8).toString("hex"), waitMs = Infinity, ...options }) {
  const until = uptimeMs() + waitMs;
  // Most locks are free: nobody has to wait then.
  for (let leftMs = 0; ; leftMs = Math.max(0, until - uptimeMs())) {
    const sentAt = uptimeMs();
    const taking = { conditions: [absent(key)], then: [put(key, value, { ttlMs })], otherwise: [] };
    const { succeeded, revision } = await runWhenTrue(calls, taking, leftMs, options);
    if (succeeded) {
      const held = { key, token: revision, ttlMs };
      // It lives since some moment after the request was sent, which may be long ago.
      const isFresh = uptimeMs() < sentAt + third(ttlMs) && !options.signal?.aborted;
      try {
        const renewedAt = isFresh ? sentAt : await renew(calls, held, options);
        if (renewedAt !== undefined) return new Lock(calls, held, renewedAt);
      } catch (error) {
        await free(calls, held, { timeoutMs: FREE_TIMEOUT }).catch(() => {}); // then it expires
        throw error;
      }
    }
    if (uptimeMs() >= until) throw notFree(key, waitMs);
  }
}

/** @param {Data} key @param {number} waitMs */
function notFree(key, waitMs) {
  const reason = `${name(key)} is locked${waitMs > 0 ? `, and was not free within ${waitMs} ms` : ""}`;
  return new NotFree({ reason, code: "DEADLINE", field: "", limit: 0, server: "", attempts: 0, isFinal: false });
}

/**
 * Runs operations in one step if the lock is still held.
 * @param {Requests} calls
 * @param {Pick<Held, "key" | "token">} held
 * @param {import("./data.cjs").Operation[]} then
 * @param {CallOptions} [options]
 * @returns {ReturnType<typeof run>}
 */
async function runHeld(calls, { key, token }, then, options = {}) {
  return await run(calls, { conditions: [hasRevision(key, token)], then, otherwise: [] }, options);
}

/**
 * Renews a lock, and returns since when it lives anew. Nothing if it is lost.
 * @param {Requests} calls
 * @param {Held} held
 * @param {CallOptions} options
 */
async function renew(calls, { key, token, ttlMs }, options) {
  const sentAt = uptimeMs();
  const { succeeded } = await runHeld(calls, { key, token }, [extend(key, { ttlMs })], options);
  return succeeded ? sentAt : undefined;
}

/** Lets others have a lock. Returns whether it was still held. @param {Requests} calls @param {Held} held @param {CallOptions} [options] */
async function free(calls, held, options) {
  return (await runHeld(calls, held, [del(held.key)], options)).succeeded;
}

/** Calls `onRead` whenever a property is read. @param {object} object @param {string} name @param {() => void} onRead */
function noteReads(object, name, onRead) {
  const value = Reflect.get(object, name);
  const get = () => {
    onRead();
    return value;
  };
  Object.defineProperty(object, name, { get, configurable: true });
}

/**
 * A lock that this program holds. The client renews it three times within its `ttlMs`, until it is released or lost.
 *
 * It does not keep the process running. If that ends without a release, others can take the lock once it has expired.
 */
class Lock {
  #calls;
  #held;
  #lost = new AbortController();
  #lostAt = Infinity;
  /** Before this time, the key cannot have expired. */
  #expiresAt = 0;
  #isOver = false;
  #isLost = false;
  /** Whether the program has learned that the lock is lost. */
  #isLossSeen = false;
  /** How many releases have deleted the key, or may have. */
  #releases = 0;
  #stopRenewing = () => {};
  #stopLosing = () => {};
  /** Ends the transactions under this lock. */
  #tenure = new Limit(Infinity, "end");

  static {
    const release = "only tx until the transaction has ended";
    refuseInTransactions(Lock.prototype, "lock", (lock) => lock.#calls.keyQueues, { transact: "the same tx", release, [Symbol.asyncDispose]: release });
  }

  /** @param {Requests} calls @param {Held} held @param {number} renewedAt */
  constructor(calls, held, renewedAt) {
    this.#calls = calls.atOnce;
    this.#held = held;
    this.#keep(renewedAt);
  }

  /** The key that is the lock. */
  get key() {
    return this.#held.key;
  }

  /**
   * The fencing token: a number that rises with each holder. Send it with each request to the system that the lock protects. That system
   * should refuse an older token after a newer one, because a paused program may not know yet that it has lost the lock.
   */
  get token() {
    return this.#held.token;
  }

  /**
   * Aborts when the lock is lost, or may be: when no renewal has succeeded for two thirds of its `ttlMs`. Pass it to the work
   * that needs the lock. A release aborts it only if it finds the lock lost.
   * @returns {AbortSignal}
   */
  get lost() {
    if (this.#checkLost()) this.#see();
    return this.#lost.signal;
  }

  /** Whether the lock is lost, or may be. */
  get isLost() {
    return this.lost.aborted;
  }

  /**
   * @template R
   * @overload
   * @param {(tx: import("./typed/tx.cjs").Transaction) => R} change
   * @param {CallOptions} [options]
   * @returns {Promise<Awaited<R>>}
   */
  /**
   * @overload
   * @param {import("./data.cjs").Operation[]} then
   * @param {CallOptions} [options]
   * @returns {Promise<import("./client.cjs").TransactionResult>}
   */
  /**
   * Runs a function like `client.transact`, or runs operations, but only while the lock is held.
   *
   * If the lock is lost, nothing is written. With a function, the call then fails with `NotApplied`. With operations, `succeeded` is `false`.
   * @param {any[]} given
   * @returns {Promise<unknown>}
   */
  transact(...given) {
    if (typeof given[0] !== "function") return this.#transactList(.../** @type {[any]} */ (given));
    refuseNested("lock.transact");
    const fence = {
      place: placeOf(this.#calls.map, this.key),
      token: this.token,
      tenure: this.#tenure,
      isLost: () => this.#checkLost(),
      lose: () => this.#lose(),
    };
    return transactMaps(this.#calls, "lock.transact(function, options)", given, fence).catch((error) => {
      if (this.#isLost && error instanceof NotApplied) this.#see();
      throw error;
    });
  }

  /** @param {import("./data.cjs").Operation[]} then @param {CallOptions} [options] */
  async #transactList(then, options) {
    requireOptions("lock.transact(operations, options)", arguments, 1, CALL_OPTIONS);
    const result = await runHeld(this.#calls, this.#held, then, options);
    if (!result.succeeded) {
      this.#lose();
      noteReads(result, "succeeded", this.#see);
    }
    return result;
  }

  /**
   * Lets others have the lock at once, even if the signal has aborted.
   *
   * If the lock was lost and your program has not seen that, the call fails with `NotApplied`, once: others may have held the lock while it
   * worked. It has seen the loss if it has read `isLost`, `lost` or the state of that signal since then, if the signal has called a listener, or
   * if `transact` has reported the loss.
   * @param {CallOptions} [options]
   */
  async release(options) {
    requireOptions("lock.release(options)", arguments, 0, CALL_OPTIONS);
    const failure = await this.#release(options);
    if (failure) throw failure.error;
  }

  /** Returns the key, the token and `isLost` for `JSON.stringify`. */
  toJSON() {
    return { ...dataJson("key", Buffer.from(this.key)), token: number(this.token), isLost: this.#checkLost() };
  }

  /**
   * Releases the lock at the end of a block with `await using`. If no server responds, it expires. A loss fails the block as it fails `release`;
   * if the block has thrown, too, its error is `suppressed` in a `SuppressedError`.
   */
  async [Symbol.asyncDispose]() {
    await this.#release();
  }

  /** Throws for a loss that the program has not seen, and returns any other failure. @param {CallOptions} [options] */
  async #release(options) {
    // A listener that is called from here on comes too late for the work.
    const wasSeen = this.#isLossSeen;
    const wasLost = this.#checkLost();
    this.#end("is lost, because it was released");
    let isLost = wasLost && this.#releases === 0;
    let failure;
    try {
      const wasHeld = await this.#free(options).catch((error) => {
        // The signal that has ended the work under the lock is often passed here, too.
        if (!options?.signal?.aborted) throw error;
        return this.#free({ timeoutMs: FREE_TIMEOUT }).catch(() => Promise.reject(error));
      });
      // The key can also be gone because of another release, or because it has expired since the work ended.
      isLost = !wasHeld && (isLost || (this.#releases === 0 && uptimeMs() < this.#expiresAt));
    } catch (error) {
      failure = { error };
    }
    if (!isLost) return failure;
    this.#abort();
    this.#see();
    if (wasSeen) return failure;
    const reason = `the lock ${name(this.key)} is lost, so others may have held it while this program worked: check what it has written ` +
      "meanwhile, and write through lock.transact";
    throw new Failed(reason, { next: "end", cause: failure?.error }).toError();
  }

  /** @param {CallOptions} [options] */
  async #free(options) {
    let mayHaveDeleted = true;
    this.#releases += 1;
    try {
      return (mayHaveDeleted = await free(this.#calls, this.#held, options));
    } catch (error) {
      mayHaveDeleted = !(error instanceof NotApplied);
      throw error;
    } finally {
      if (!mayHaveDeleted) this.#releases -= 1;
    }
  }

  /** @param {number} renewedAt */
  #keep(renewedAt) {
    const renewAt = renewedAt + third(this.#held.ttlMs);
    this.#lostAt = renewAt + third(this.#held.ttlMs);
    this.#expiresAt = renewedAt + this.#held.ttlMs;
    this.#stopLosing();
    this.#stopLosing = atUptime(this.#lostAt, () => this.#lose());
    this.#stopRenewing = atUptime(renewAt, () => this.#renew());
  }

  async #renew() {
    if (this.#checkLost()) return;
    try {
      const renewedAt = await renew(this.#calls, this.#held, { timeoutMs: Math.max(1, this.#lostAt - uptimeMs()) });
      // What was lost stays so, even if the renewal still found the key.
      if (this.#isOver || this.#checkLost()) return;
      if (renewedAt === undefined) this.#lose();
      else this.#keep(renewedAt);
    } catch {
      if (!this.#isOver) this.#stopRenewing = atUptime(uptimeMs() + RETRY_PAUSE, () => this.#renew());
    }
  }

  #see = () => void (this.#isLossSeen = true);

  /** Whether the lock is lost. If this process was busy or the machine suspended, its timers are late. */
  #checkLost() {
    if (uptimeMs() >= this.#lostAt) this.#lose();
    return this.#isLost;
  }

  #lose() {
    if (this.#isOver) return;
    this.#end("is lost");
    this.#abort();
  }

  #abort() {
    if (this.#isLost) return;
    this.#isLost = true;
    const { signal } = this.#lost;
    if (getEventListeners(signal, "abort").length > 0) this.#see();
    // The listeners are no part of the transaction that finds the loss.
    outsideTransaction(() => this.#lost.abort(new Error(`the lock ${name(this.key)} is lost`)));
    // The program may have kept the signal.
    for (const property of ["aborted", "reason", "throwIfAborted"]) noteReads(signal, property, this.#see);
  }

  /** Stops the renewals and the transactions. @param {string} reason */
  #end(reason) {
    this.#tenure.stop(new Failed(`the lock ${name(this.key)} ${reason}`, { next: "end" }));
    this.#isOver = true;
    this.#lostAt = Infinity;
    this.#stopRenewing();
    this.#stopLosing();
  }
}

exports.Lock = Lock;
exports.take = take;
