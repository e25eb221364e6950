// Runs calls: sends each to one server after the other until one answers, as `Attempts` decides.

"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { performance } = require("node:perf_hooks");
const { Attempts, Failed } = require("./attempts.cjs");
const { refusalFor } = require("./isolation.cjs");
const { List } = require("./list.cjs");
const { Network } = require("./network/network.cjs");
const { Sessions } = require("./sessions.cjs");
const { Throttle } = require("./throttle.cjs");
const { KeyQueues } = require("./typed/key-queues.cjs");
const { Limit, stopOnAbort } = require("./waiting.cjs");

const CLOSED = new Failed("the client is closed", { next: "end" });

/** @typedef {import("./typed/store.cjs").RequestOptions} RequestOptions */
/** @typedef {import("./network/connection.cjs").Connection} Connection */
/**
 * A request of map.proto in JSON. With `waitMs`, the server can take so long to answer. With `text`, it is already encoded.
 * @typedef {{ consistency?: string, minRevision?: string, waitMs?: number, text?: string, [field: string]: unknown }} Message
 */
/** @typedef {{ attempts: Attempts, limit: Limit }} Call */
/**
 * `isAtOnce`: the call bypasses the throttle.
 * @typedef {{ isWrite: boolean, bytes: number, waitMs?: number, isAtOnce?: boolean }} Kind
 */

/** The calls that end together: those of one client. */
class Scope {
  /** @type {List<Limit>} */
  #limits = new List();
  isClosed = false;

  /** @param {Limit} limit */
  add(limit) {
    if (this.isClosed) limit.stop(CLOSED);
    return this.#limits.add(limit);
  }

  /** @param {import("./list.cjs").Item<Limit>} item */
  delete(item) {
    this.#limits.delete(item);
  }

  close() {
    this.isClosed = true;
    for (const limit of this.#limits.values()) limit.stop(CLOSED);
  }
}

/** Records a failed attempt, and returns the pause before the next one. Throws if the call ends. @param {unknown} error @param {Attempts} attempts */
function pauseAfter(error, attempts) {
  if (!(error instanceof Failed)) throw error;
  const pauseMs = attempts.record(error, performance.now(), Math.random());
  if (pauseMs === undefined) throw attempts.error();
  return pauseMs;
}

class Runner {
  /** All calls. */
  #scope = new Scope();
  #throttle = new Throttle();
  #refusal;
  keyQueues = new KeyQueues();
  /** The servers at which loops use `Map/Scan`, and until when. @type {Map<string, number>} */
  unpacedUntil = new Map();
  /** The loops that are open. @type {Set<import("./loop.cjs").Loop>} */
  loops = new Set();

  /**
   * @param {string[]} endpoints
   * @param {{ credentials: import("./network/credentials.cjs").Secrets | undefined, discover: boolean, timeoutMs: number,
   *   attemptTimeoutMs: number }} options
   */
  constructor(endpoints, { credentials, discover, timeoutMs, attemptTimeoutMs }) {
    this.#refusal = refusalFor(endpoints);
    this.network = new Network(endpoints, { credentials, discover });
    this.defaults = { timeoutMs, attemptTimeoutMs };
    this.sessions = new Sessions(this.network);
    /**
     * Idle sessions for writes that wait at their server. Such a write needs a session of its own, because it would hold back the later
     * writes of a shared one.
     * @type {Sessions[]}
     */
    this.waiting = [];
  }

  get isClosed() {
    return this.#scope.isClosed;
  }

  close() {
    this.#scope.close();
    this.network.close();
  }

  /**
   * Makes attempts until one succeeds or the call has to end. A call with `waitMs` gets that much more time. It bypasses the throttle,
   * because it may wait for the write of a call behind it.
   * @template T
   * @param {Scope} scope
   * @param {RequestOptions} options
   * @param {Kind} kind
   * @param {(call: Call) => Promise<T>} attempt
   * @returns {Promise<T>}
   */
  async run(scope, options, { isWrite, bytes, waitMs = 0, isAtOnce = false }, attempt) {
    const { timeoutMs = this.defaults.timeoutMs, attemptTimeoutMs = this.defaults.attemptTimeoutMs } = options;
    const share = waitMs > 0 || isAtOnce ? 0 : this.#throttle.share(bytes);
    this.network.enter();
    try {
      if (share > 0 && !this.#throttle.takeAtOnce(share)) await this.#waitForShare(scope, options, share, timeoutMs);
      const attempts = new Attempts({ now: performance.now(), isWrite, timeoutMs: timeoutMs + waitMs, attemptTimeoutMs });
      const limit = new Limit(attempts.timeoutMs, "stop");
      let leave;
      try {
        leave = this.enter(scope, options, limit);
        for (;;) {
          try {
            limit.check();
            const refusal = this.#refusal();
            // A read that waits is a watch, whose mirror outlasts the test.
            if (refusal) throw new Failed(refusal, { next: waitMs > 0 && !isWrite ? "again" : "end" });
            const answer = await attempt({ attempts, limit });
            this.#throttle.answered();
            return answer;
          } catch (error) {
            const pauseMs = pauseAfter(error, attempts);
            // If that ends the call, the next attempt says so.
            if (pauseMs > 0) await limit.wait(sleep(pauseMs, undefined, { ref: false })).catch(() => {});
          }
        }
      } finally {
        limit.end();
        leave?.();
        this.#throttle.end(share);
      }
    } finally {
      this.network.leave();
    }
  }

  /**
   * @param {Scope} scope
   * @param {RequestOptions} options
   * @param {number} share
   * @param {number} timeoutMs
   */
  async #waitForShare(scope, options, share, timeoutMs) {
    const limit = new Limit(Infinity, "stop");
    const leave = this.enter(scope, options, limit);
    const resume = options.onQueued?.();
    try {
      await this.#throttle.take(share, timeoutMs, limit);
    } catch (error) {
      throw /** @type {Failed} */ (error).toError();
    } finally {
      resume?.();
      leave();
    }
  }

  /**
   * Lets the signal and `close` stop a limit, and returns what takes that back.
   * @param {Scope} scope
   * @param {RequestOptions} options
   * @param {Limit} limit
   */
  enter(scope, { signal, within }, limit) {
    const ignoreOuter = within?.onStop((why) => limit.stop(why));
    const ignoreSignal = signal && stopOnAbort(limit, signal);
    const inAll = this.#scope.add(limit);
    const inScope = scope.add(limit);
    limit.hold();
    return () => {
      ignoreOuter?.();
      ignoreSignal?.();
      this.#scope.delete(inAll);
      scope.delete(inScope);
    };
  }

  /** One attempt at one server. @param {Call} call @param {string} method @param {Message} message */
  ask(call, method, message) {
    const isAnyRight = message.consistency !== undefined;
    const open = this.network.pickOpen(isAnyRight);
    if (open) return this.askAt(open, call, method, message);
    return this.network.pick(isAnyRight, call.limit).then((connection) => this.askAt(connection, call, method, message));
  }

  /** @param {Connection} connection @param {Call} call @param {string} method @param {Message} message */
  askAt(connection, { attempts, limit }, method, message) {
    const { text = connection.home.encode(message), waitMs = 0 } = message;
    const timeoutMs = attempts.attemptTimeoutMs(performance.now(), text.length, waitMs, this.network.hasOneMember);
    // A retry is sent alone, since other calls in its message may have caused the failure.
    let response;
    if (waitMs > 0 || method === "Turns/Take") response = connection.callWaiting(method, text, timeoutMs, limit);
    else if (attempts.isFirst) response = connection.callTogether(method, text, timeoutMs, limit);
    else response = connection.call(method, text, timeoutMs, limit);
    const record = message.session ? (/** @type {any} */ answer) => {
      connection.home.recordWrite(answer);
      return answer;
    } : undefined;
    return response.then(record, (error) => {
      this.network.learn(connection, error);
      throw error;
    });
  }
}

exports.Runner = Runner;
exports.Scope = Scope;
