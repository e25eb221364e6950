// Runs calls: sends each to one server after the other until one answers, as `Attempts` decides.

"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { performance } = require("node:perf_hooks");
const { Attempts, Failed } = require("./attempts.cjs");
const { NotApplied } = require("./errors.cjs");
const { Network } = require("./network.cjs");
const { Sessions } = require("./sessions.cjs");
const { Turns } = require("./turns.cjs");
const { KeyTurns } = require("./typed/key-turns.cjs");
const { Limit, stopOnAbort } = require("./waiting.cjs");

const CLOSED = new Failed("the client is closed", { next: "end" });

/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./connection.cjs").Connection} Connection */
/**
 * A request of map.proto in JSON. With `waitMs`, the server can take so long to answer.
 * @typedef {{ consistency?: string, waitMs?: number, [field: string]: unknown }} Message
 */
/** @typedef {{ attempts: Attempts, limit: Limit }} Call */
/**
 * `isAtOnce`: the call cannot wait for its turn.
 * @typedef {{ isWrite: boolean, bytes: number, waitMs?: number, isAtOnce?: boolean }} Kind
 */

/** The calls that end together: those of one client. */
class Scope {
  /** @type {Set<Limit>} */
  #limits = new Set();
  isClosed = false;

  /** @param {Limit} limit */
  add(limit) {
    this.#limits.add(limit);
    if (this.isClosed) limit.stop(CLOSED);
  }

  /** @param {Limit} limit */
  delete(limit) {
    this.#limits.delete(limit);
  }

  close() {
    this.isClosed = true;
    for (const limit of this.#limits) limit.stop(CLOSED);
  }
}

class Runner {
  /** All calls. */
  #scope = new Scope();
  #turns = new Turns();
  keyTurns = new KeyTurns();

  /**
   * @param {string[]} endpoints
   * @param {{ security: import("./tls.cjs").Security | undefined, discover: boolean, timeoutMs: number, attemptTimeoutMs: number }}
   *   options
   */
  constructor(endpoints, { security, discover, timeoutMs, attemptTimeoutMs }) {
    this.network = new Network(endpoints, { security, discover });
    this.defaults = { timeoutMs, attemptTimeoutMs };
    this.sessions = this.newSessions();
    /**
     * Sessions for writes that wait at their server, and hold back those after them. Each is for one write at a time; these are free, the
     * last one that was used at the end.
     * @type {Sessions[]}
     */
    this.waiting = [];
  }

  newSessions() {
    return new Sessions(this.network, this.defaults.attemptTimeoutMs);
  }

  get isClosed() {
    return this.#scope.isClosed;
  }

  close() {
    this.#scope.close();
    this.network.close();
  }

  /**
   * Makes attempts until one succeeds or the call has to end. One that can wait at its server has so much more time, and does not take up
   * room: perhaps it waits for another call.
   * @template T
   * @param {Scope} scope
   * @param {CallOptions} options
   * @param {Kind} kind
   * @param {(call: Call) => Promise<T>} attempt
   * @returns {Promise<T>}
   */
  async run(scope, options, { isWrite, bytes, waitMs = 0, isAtOnce = false }, attempt) {
    const { timeoutMs = this.defaults.timeoutMs, attemptTimeoutMs = this.defaults.attemptTimeoutMs, signal } = options;
    const share = waitMs > 0 || isAtOnce ? 0 : this.#turns.share(bytes);
    this.network.enter();
    try {
      if (share > 0 && !this.#turns.takeAtOnce(share)) await this.#waitForTurn(scope, signal, share, timeoutMs);
      const attempts = new Attempts({ now: performance.now(), isWrite, timeoutMs: timeoutMs + waitMs, attemptTimeoutMs });
      const limit = new Limit(attempts.timeoutMs, "stop");
      let ignoreSignal;
      try {
        ignoreSignal = this.#enter(scope, signal, limit);
        return await this.#repeat({ attempts, limit }, attempt);
      } finally {
        this.#leave(scope, limit, ignoreSignal);
        this.#turns.end(share);
      }
    } finally {
      this.network.leave();
    }
  }

  /**
   * @param {Scope} scope
   * @param {AbortSignal | undefined} signal
   * @param {number} share
   * @param {number} timeoutMs
   */
  async #waitForTurn(scope, signal, share, timeoutMs) {
    const limit = new Limit(Infinity, "stop");
    const ignoreSignal = this.#enter(scope, signal, limit);
    try {
      await this.#turns.take(share, timeoutMs, limit);
    } catch (error) {
      const { message, facts } = /** @type {Failed} */ (error);
      throw new NotApplied({ ...facts, reason: message, attempts: 0, isFinal: facts.next === "end" });
    } finally {
      this.#leave(scope, limit, ignoreSignal);
    }
  }

  /**
   * Lets the signal and `close` stop a limit, until `#leave`.
   * @param {Scope} scope
   * @param {AbortSignal | undefined} signal
   * @param {Limit} limit
   */
  #enter(scope, signal, limit) {
    const ignoreSignal = signal && stopOnAbort(limit, signal);
    this.#scope.add(limit);
    scope.add(limit);
    limit.hold();
    return ignoreSignal;
  }

  /** @param {Scope} scope @param {Limit} limit @param {(() => void) | undefined} ignoreSignal */
  #leave(scope, limit, ignoreSignal) {
    limit.end();
    ignoreSignal?.();
    this.#scope.delete(limit);
    scope.delete(limit);
  }

  /**
   * @template T
   * @param {Call} call
   * @param {(call: Call) => Promise<T>} attempt
   */
  async #repeat(call, attempt) {
    const { attempts, limit } = call;
    for (;;) {
      try {
        limit.check();
        const answer = await attempt(call);
        this.#turns.answered();
        return answer;
      } catch (error) {
        if (!(error instanceof Failed)) throw error;
        const pauseMs = attempts.record(error, performance.now(), Math.random());
        if (pauseMs === undefined) throw attempts.error();
        // If that ends the call, the next attempt says so.
        if (pauseMs > 0) await limit.wait(sleep(pauseMs, undefined, { ref: false })).catch(() => {});
      }
    }
  }

  /** One attempt at one server. @param {Call} call @param {string} method @param {Message} message */
  ask(call, method, message) {
    const isAnyRight = message.consistency !== undefined;
    const open = this.network.pickOpen(isAnyRight);
    if (open) return this.askAt(open, call, method, message);
    return this.network.pick(isAnyRight, call.limit).then((connection) => this.askAt(connection, call, method, message));
  }

  /** @param {Connection} connection @param {Call} call @param {string} method @param {Message} message */
  async askAt(connection, { attempts, limit }, method, message) {
    const text = JSON.stringify(message);
    const { waitMs = 0 } = message;
    const timeoutMs = attempts.attemptTimeoutMs(performance.now(), text.length, waitMs, this.network.hasOneMember);
    try {
      if (waitMs > 0) return await connection.callWaiting(method, text, timeoutMs, limit);
      // A retry is sent alone, since other calls in its message may have caused the failure.
      if (attempts.isFirst) return await connection.callTogether(method, text, timeoutMs, limit);
      return await connection.call(method, text, timeoutMs, limit);
    } catch (error) {
      this.network.learn(connection, error);
      throw error;
    }
  }

  /** @param {Call} call @param {Message} message */
  async openScan({ attempts, limit: outer }, message) {
    const connection = await this.network.pick(message.consistency !== undefined, outer);
    const stream = connection.stream("Map/Scan", JSON.stringify(message));
    const limit = new Limit(attempts.attemptTimeoutMs(performance.now()), "elsewhere", outer);
    try {
      return { stream, first: await stream.next(limit, () => limit.restart()) };
    } catch (error) {
      stream.close();
      this.network.learn(connection, error);
      throw error;
    } finally {
      limit.end();
    }
  }
}

exports.Runner = Runner;
exports.Scope = Scope;
