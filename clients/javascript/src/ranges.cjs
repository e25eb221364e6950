// The requests that read a range of one map: loops, whole scans and counts.

"use strict";

const { performance } = require("node:perf_hooks");
const { Failed } = require("./attempts.cjs");
const { NotApplied } = require("./errors.cjs");
const { FIRST_PAGE_BYTES, Loop } = require("./loop.cjs");
const { Limit } = require("./waiting.cjs");

// How long loops use `Map/Scan` at an address whose proxy holds back `Ranges/Read`.
const UNPACED_MS = 60_000;
const COUNT_RESTARTS_MAX = 3;

const READ = { isWrite: false, bytes: 0 };

/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./network/connection.cjs").Connection} Connection */
/** @typedef {import("./runner.cjs").Call} Call */
/** @typedef {import("./runner.cjs").Message} Message */
/**
 * A stream with its first message.
 * @typedef {{ stream: ReturnType<Connection["stream"]>, first: any, isPaced: boolean }} Opened
 */

class Ranges {
  #runner;
  #scope;

  /** @param {import("./runner.cjs").Runner} runner @param {import("./runner.cjs").Scope} scope */
  constructor(runner, scope) {
    this.#runner = runner;
    this.#scope = scope;
  }

  /**
   * Starts a loop, which reads at the pace of its caller.
   * @param {import("./loop.cjs").ScanMessage} message
   * @param {import("./client.cjs").ScanOptions} options
   * @returns {import("./scan.cjs").Cursor}
   */
  loop(message, options) {
    const runner = this.#runner;
    return new Loop(message, options.resume ?? false, {
      open: (scan) => runner.run(this.#scope, options, READ, (call) => this.#openLoop(call, scan)),
      next: (stream) => this.#next(stream, options),
      enter: (loop, limit) => {
        runner.loops.add(loop);
        const leave = runner.enter(this.#scope, options, limit);
        runner.network.enter(); // the connection is in use between two pages, too
        return () => {
          runner.loops.delete(loop);
          leave();
          runner.network.leave();
        };
      },
    });
  }

  /**
   * All pages of a scan. If it fails, it starts again at another server.
   * @param {Message} message
   * @param {CallOptions} options
   * @param {Pick<import("./runner.cjs").Kind, "isAtOnce">} kind
   */
  all(message, options, kind) {
    return this.#runner.run(this.#scope, options, { ...READ, ...kind }, async (call) => {
      const { stream, first } = await this.#openAnywhere(call, "Map/Scan", message);
      try {
        const pages = [first];
        while (!pages[pages.length - 1].done) pages.push(await stream.next(call.limit));
        return pages;
      } finally {
        stream.close();
      }
    });
  }

  /** The number of keys in a range. @param {import("./loop.cjs").ScanMessage} message @param {CallOptions} options */
  async count(message, options) {
    for (let restarts = 0; ; restarts += 1) {
      let stream;
      try {
        const opened = await this.#runner.run(this.#scope, options, READ, (call) => this.#openAnywhere(call, "Ranges/Count", message));
        stream = opened.stream;
        let counted = opened.first;
        while (!counted.done) counted = await this.#next(stream, options);
        return Number(counted.keys ?? 0);
      } catch (error) {
        if (!stream || !(error instanceof NotApplied) || error.isFinal || restarts === COUNT_RESTARTS_MAX) throw error;
      } finally {
        stream?.close();
      }
    }
  }

  /**
   * A further message, which may take as long as a call. No other server can continue at the same revision, so there is no retry.
   * @param {Pick<Opened["stream"], "next">} stream
   * @param {CallOptions} options
   */
  #next(stream, options) {
    return this.#runner.run(this.#scope, options, { ...READ, isAtOnce: true }, async ({ limit }) => {
      try {
        return await stream.next(limit);
      } catch (error) {
        throw error instanceof Failed && error.facts.next !== "end" ? error.with({ next: "stop" }) : error;
      }
    });
  }

  /** Falls back to `Map/Scan` behind a proxy that waits for the end of a request. @param {Call} call @param {Message} scan */
  async #openLoop(call, scan) {
    const { unpacedUntil } = this.#runner;
    const connection = await this.#pick(call, scan);
    const now = performance.now();
    if (now < (unpacedUntil.get(connection.server) ?? 0)) return await this.#openAt(connection, call, "Map/Scan", scan);
    try {
      // Until the proxy is known, half of the call's time is left for the fallback.
      const timeoutMs = Math.min(call.attempts.attemptTimeoutMs(now), connection.isDuplex ? Infinity : call.attempts.timeoutMs / 2);
      return await open(connection, "Ranges/Read", scan, timeoutMs, call.limit);
    } catch (error) {
      if (!(error instanceof Failed)) throw error;
      const { code, next } = error.facts;
      const isBuffered = !code && next === "elsewhere" && connection.isOpen && !connection.isDuplex;
      if (!isBuffered) {
        this.#learn(connection, error);
        throw error;
      }
    }
    const opened = await this.#openAt(connection, call, "Map/Scan", scan);
    unpacedUntil.set(connection.server, performance.now() + UNPACED_MS);
    return opened;
  }

  /** @param {Connection} connection @param {unknown} error why a stream did not open */
  #learn(connection, error) {
    this.#runner.network.learn(connection, error);
    // A server runs a limited number of scans, and slow or abandoned loops of this client may be among them.
    if (error instanceof Failed && error.facts.code === "OVERLOADED") [...this.#runner.loops].some((loop) => loop.readAhead());
  }

  /** @param {Call} call @param {Message} message */
  #pick(call, message) {
    return this.#runner.network.pick(message.consistency !== undefined, call.limit);
  }

  /** @param {Call} call @param {string} method @param {Message} message */
  async #openAnywhere(call, method, message) {
    return await this.#openAt(await this.#pick(call, message), call, method, message);
  }

  /** @param {Connection} connection @param {Call} call @param {string} method @param {Message} message */
  async #openAt(connection, { attempts, limit }, method, message) {
    try {
      return await open(connection, method, message, attempts.attemptTimeoutMs(performance.now()), limit);
    } catch (error) {
      this.#learn(connection, error);
      throw error;
    }
  }
}

/**
 * @param {Connection} connection
 * @param {string} method
 * @param {Message} message
 * @param {number} timeoutMs
 * @param {Limit} outer
 * @returns {Promise<Opened>}
 */
async function open(connection, method, message, timeoutMs, outer) {
  const limit = new Limit(timeoutMs, "elsewhere", outer);
  const isPaced = method === "Ranges/Read";
  const text = connection.home.encode(message);
  let stream;
  try {
    stream = connection.stream(method, isPaced ? `{"scan":${text},"pageBytes":${FIRST_PAGE_BYTES}}` : text, isPaced, timeoutMs);
    return { stream, first: await stream.next(limit, () => limit.restart()), isPaced };
  } catch (error) {
    stream?.close();
    throw error;
  } finally {
    limit.end();
  }
}

exports.Ranges = Ranges;
