// The calls to one map: reads, writes, scans and watches.

"use strict";

const { Failed, wasHeld } = require("./attempts.cjs");
const { freshness, rangeMessage } = require("./data.cjs");
const { NotApplied, OutcomeUnknown } = require("./errors.cjs");
const { Ranges } = require("./ranges.cjs");
const { Scope } = require("./runner.cjs");
const { Sessions } = require("./sessions.cjs");

/** @typedef {import("./typed/store.cjs").RequestOptions} CallOptions */
/** @typedef {import("./runner.cjs").Message} Message */

/** @param {Message} message @param {import("./sessions.cjs").Place} place @param {number} waitMs */
const tagged = (message, { session, sequence }, waitMs) => ({ ...message, waitMs: waitMs || undefined, session: session.tag(sequence) });

class Calls {
  #runner;
  #map;
  #owner;
  #scope = new Scope();
  #isAtOnce = false;
  /** The JSON of a get up to its key. @type {string | undefined} */
  #getPrefix;

  /**
   * @param {import("./runner.cjs").Runner} runner
   * @param {string} [map] Empty: the default map.
   * @param {Calls} [owner] Whose connections these are. By default, its own.
   */
  constructor(runner, map = "", owner = undefined) {
    this.#runner = runner;
    this.#map = map;
    this.#owner = owner;
  }

  /** The calls to another map of the cluster. They share all but their end; sessions, too, belong to the cluster. @param {string} name */
  ofMap(name) {
    return new Calls(this.#runner, name, this.#owner ?? this);
  }

  /** The same, but they also end together. @param {string} name @returns {Calls} */
  inMap(name) {
    const calls = this.ofMap(name);
    calls.#scope = this.#scope;
    return calls;
  }

  /** The same calls, but they bypass the throttle: a lock could be lost while its renewal waits there. @returns {Calls} */
  get atOnce() {
    const calls = this.inMap(this.#map);
    calls.#isAtOnce = true;
    return calls;
  }

  /** Calls on behalf of several clients that share the connections, which do not end with any one of them. @returns {Calls} */
  get shared() {
    return this.ofMap("");
  }

  /** Lets the signal and `close` stop a limit, and returns what takes that back. @param {import("./waiting.cjs").Limit} limit @param {CallOptions} options */
  enter(limit, options) {
    return this.#runner.enter(this.#scope, options, limit);
  }

  get map() {
    return this.#map;
  }

  /** That of a call which names none. */
  get timeoutMs() {
    return this.#runner.defaults.timeoutMs;
  }

  get keyQueues() {
    return this.#runner.keyQueues;
  }

  get isClosed() {
    return this.#scope.isClosed || this.#runner.isClosed;
  }

  close() {
    this.#scope.close();
    if (!this.#owner) this.#runner.close();
  }

  /** @template {object} M @param {M} message @returns {M} */
  #addressed(message) {
    // With the property after the spread, V8 takes twice as long to build and encode the message.
    return this.#map ? { map: this.#map, ...message } : message;
  }

  /**
   * @template T
   * @param {CallOptions} options
   * @param {import("./runner.cjs").Kind} kind
   * @param {(call: import("./runner.cjs").Call) => Promise<T>} attempt
   */
  #run(options, kind, attempt) {
    return this.#runner.run(this.#scope, options, this.#isAtOnce ? { ...kind, isAtOnce: true } : kind, attempt);
  }

  /** The answer to a request for nothing. @template T @param {T} answer @returns {Promise<T>} */
  answer(answer) {
    if (!this.isClosed) return Promise.resolve(answer);
    return this.#run({}, { isWrite: false, bytes: 0 }, async () => answer);
  }

  /** A read of the cluster, not of one map. @param {string} method @param {CallOptions} options */
  readCluster(method, options) {
    return this.#run(options, { isWrite: false, bytes: 0 }, (call) => this.#runner.ask(call, method, {}));
  }

  /**
   * @param {string} method
   * @param {Message} message
   * @param {CallOptions} options
   */
  read(method, message, options) {
    const addressed = this.#addressed(message);
    return this.#run(options, { isWrite: false, bytes: 0 }, (call) => this.#runner.ask(call, method, addressed));
  }

  /**
   * A read of the cluster whose attempts send different messages.
   * @template T
   * @param {string} method
   * @param {(send: (message: Message) => Promise<any>) => Promise<T>} attempt
   * @param {CallOptions} options
   */
  readAnew(method, attempt, options) {
    return this.#run(options, { isWrite: false, bytes: 0 }, (call) => attempt((message) => this.#runner.ask(call, method, message)));
  }

  /**
   * Reads one key. The usual request is built as text, because `JSON.stringify` would take a seventh of the time of the call.
   * @param {string} key in base64
   * @param {import("./client.cjs").ReadOptions} options
   */
  get(key, options) {
    const fresh = freshness(options);
    if (fresh.consistency || fresh.minRevision) return this.read("Map/Get", { keys: [key], ...fresh }, options);
    this.#getPrefix ??= JSON.stringify(this.#addressed({ keys: [] })).slice(0, -"]}".length);
    const message = { text: `${this.#getPrefix}"${key}"]}` };
    return this.#run(options, { isWrite: false, bytes: 0 }, (call) => this.#runner.ask(call, "Map/Get", message));
  }

  /**
   * Writes in a session, so that the servers apply the write once, however often it is sent.
   * @param {string} method
   * @param {Message} request
   * @param {CallOptions} options
   */
  async write(method, request, options) {
    const runner = this.#runner;
    const message = this.#addressed(request);
    const { waitMs = 0 } = message;
    const sessions = waitMs > 0 ? runner.waiting.pop() ?? new Sessions(runner.network) : runner.sessions;
    /** @type {{ place?: import("./sessions.cjs").Place }} */
    const taken = {};
    const end = () => {
      if (taken.place) sessions.end(taken.place);
      taken.place = undefined;
    };
    try {
      return await this.#run(options, { isWrite: true, bytes: JSON.stringify(message).length, waitMs }, async (call) => {
        const place = taken.place ??= await sessions.begin(call);
        try {
          // If it was applied, its conditions need not hold any more. The server would wait for them before it says so.
          return await runner.ask(call, method, tagged(message, place, call.attempts.maybeApplied ? 0 : waitMs));
        } catch (error) {
          if (error instanceof Failed && error.facts.next === "new session") {
            sessions.forget(place);
            end();
          }
          // With its old sequence, a write that was held back would stop the later writes of the session.
          if (error instanceof Failed && wasHeld(error.facts) && !error.facts.maybeApplied && !call.attempts.maybeApplied) end();
          throw error;
        }
      });
    } catch (error) {
      if (message.waitMs === undefined || !taken.place || !(error instanceof OutcomeUnknown)) throw error;
      return await this.#settle(method, tagged(message, taken.place, 0), options, error);
    } finally {
      end();
      if (waitMs > 0) runner.waiting.push(sessions);
    }
  }

  /**
   * Finds out what became of a transaction that was given up, perhaps while it waited at a server that does not know. It is sent again,
   * without the wait: what that does not apply will not be applied later.
   * @param {string} method
   * @param {Message} message
   * @param {CallOptions} options
   * @param {OutcomeUnknown} error
   */
  async #settle(method, message, { attemptTimeoutMs = this.#runner.defaults.attemptTimeoutMs }, error) {
    const options = { timeoutMs: attemptTimeoutMs, attemptTimeoutMs };
    const done = await this.#run(options, { isWrite: true, bytes: 0, isAtOnce: true }, (call) => {
      return this.#runner.ask(call, method, message);
    }).catch(() => {
      throw error;
    });
    if (done.succeeded) return done;
    throw new NotApplied(error);
  }

  /** @param {import("./loop.cjs").ScanMessage} message @param {import("./client.cjs").ScanOptions} options */
  loop(message, options) {
    return new Ranges(this.#runner, this.#scope).loop(this.#addressed(message), options);
  }

  /** @param {Message} message @param {CallOptions} options */
  allPages(message, options) {
    return new Ranges(this.#runner, this.#scope).all(this.#addressed(message), options, { isAtOnce: this.#isAtOnce });
  }

  /** Counts the keys of a range. @param {import("./client.cjs").ReadOptions} options @param {import("./data.cjs").Range} [range] */
  count(options, range = {}) {
    return new Ranges(this.#runner, this.#scope).count(this.#addressed({ ...rangeMessage(range), ...freshness(options) }), options);
  }

  /**
   * Reads pages of a watch, at one server as long as that works.
   * @returns {(message: Message, options: CallOptions) => Promise<{ page: any, isSlow: boolean }>}
   *   `isSlow`: there is no page, but the server is there: it takes longer.
   */
  watcher() {
    const runner = this.#runner;
    /** @type {import("./network/connection.cjs").Connection | undefined} */
    let connection;
    return async (message, options) => {
      let isSlow = false;
      try {
        const page = await this.#run(options, { isWrite: false, bytes: 0, waitMs: message.waitMs }, async (call) => {
          isSlow = false;
          // It is closed if the caller took long for the page before.
          const asked = connection = connection?.isOpen ? connection : await runner.network.pick(true, call.limit);
          try {
            return await runner.askAt(asked, call, "Map/WatchPage", this.#addressed(message));
          } catch (error) {
            connection = undefined;
            if (!(error instanceof Failed)) throw error;
            isSlow = error.facts.isTimeout && !error.facts.code && asked.isOpen;
            throw error;
          }
        });
        return { page, isSlow: false };
      } catch (error) {
        if (isSlow && !this.isClosed && !options.signal?.aborted) return { page: undefined, isSlow };
        throw error;
      }
    };
  }
}

exports.Calls = Calls;
