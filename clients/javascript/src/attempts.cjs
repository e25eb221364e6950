// Decides what follows when an attempt of a call fails. It has no sockets, and takes the time and random numbers as arguments.
//
// A write ends as `NotApplied` only if none of its attempts can have been applied. For example, attempt 1 loses its connection, and attempt 2
// is refused with `DENIED`. Attempt 1 may have arrived, so the call ends with `OutcomeUnknown`.

"use strict";

const { NotApplied, OutcomeUnknown } = require("./errors.cjs");

// Milliseconds.
const PAUSE_FIRST = 10; // the longest pause before the second attempt; it doubles with each further one
const PAUSE_MAX = 500;
const RETRY_AFTER_MAX = 5000; // the longest pause that a server can ask for
const HELD_MARGIN = 500; // a write that is still held back at its deadline would have an unknown outcome
const TIMEOUT_MAX = 24 * 60 * 60 * 1000;
const PER_BYTE = 0.002; // more time for an attempt, by the size of its request

/**
 * What follows from a failed attempt:
 * - `elsewhere`: another server may do better
 * - `again`: the server works, but has too much to do
 * - `new session`: the write has to be sent as a new one, in another session
 * - `end`: every attempt would fail in the same way
 * - `stop`: the call is over, whatever another attempt would bring
 * @typedef {"elsewhere" | "again" | "new session" | "end" | "stop"} Next
 */

/**
 * After all other codes, no attempt can end otherwise. `crates/proto/proto/retry.json` has this table for all clients.
 * @type {Record<string, Next>}
 */
const NEXT_BY_CODE = {
  OVERLOADED: "again",
  NO_LEADER: "elsewhere",
  NO_QUORUM: "elsewhere",
  DEADLINE: "elsewhere",
  LEADERSHIP_LOST: "elsewhere",
  NODE_UNFIT: "elsewhere",
  SHUTTING_DOWN: "elsewhere",
  BEHIND: "elsewhere",
  SESSION_UNKNOWN: "new session",
  SEQUENCE_FORGOTTEN: "new session",
  SEQUENCE_REUSED: "new session",
};

/**
 * @typedef {object} FailedFacts
 * @property {Next} next
 * @property {string} server
 * @property {boolean} maybeApplied whether this attempt may have changed the map, or may still
 * @property {boolean} isTimeout
 * @property {string} code
 * @property {string} field
 * @property {number} limit
 * @property {number} retryAfterMs
 * @property {unknown} cause
 */

/** An attempt that got no answer, or anything else that ends one. */
class Failed extends Error {
  /**
   * @param {string} reason
   * @param {Partial<FailedFacts>} [facts]
   */
  constructor(reason, facts = {}) {
    super(reason);
    /** @type {FailedFacts} */
    this.facts = {
      next: "elsewhere",
      server: "",
      maybeApplied: false,
      isTimeout: false,
      code: "",
      field: "",
      limit: 0,
      retryAfterMs: 0,
      cause: undefined,
      ...facts,
    };
  }

  /** The same failure with other facts. @param {Partial<FailedFacts>} facts */
  with(facts) {
    return new Failed(this.message, { ...this.facts, ...facts });
  }

  /** The same failure, as it counts in a scan: another server can start a lost scan again. */
  inScan() {
    return this.facts.code === "SCAN_LOST" ? this.with({ next: "elsewhere" }) : this;
  }

  /** What a call ends with that was stopped outside of its attempts. @param {boolean} [maybeApplied] */
  toError(maybeApplied = false) {
    return new (maybeApplied ? OutcomeUnknown : NotApplied)({ ...this.facts, reason: this.message, attempts: 0, isFinal: this.facts.next === "end" });
  }

  /**
   * The server says why not.
   * @param {string} server
   * @param {import("./network/protocol.cjs").Failure} failure
   */
  static refused(server, { reason, isNotApplied, code, field, limit, retryAfterMs }) {
    return new Failed(reason, {
      next: NEXT_BY_CODE[code] ?? "end",
      server,
      // An unknown session applies nothing. Its outcome is unknown only because an earlier attempt may have been applied.
      maybeApplied: !isNotApplied && code !== "SESSION_UNKNOWN",
      isTimeout: code === "DEADLINE",
      code,
      field,
      limit,
      retryAfterMs: Math.min(retryAfterMs, RETRY_AFTER_MAX),
    });
  }
}

/** Whether a write has waited in vain for the end of another client's turn. @param {{ code: string, field: string }} facts */
const wasHeld = ({ code, field }) => code === "OVERLOADED" && field === "turn";

/** The attempts of one call. */
class Attempts {
  #isWrite;
  #attemptTimeoutMs;
  #deadline;
  #sent = 0;
  /** How many attempts a server has ended because their time was over. */
  #tooSlow = 0;
  #maybeApplied = false;
  #isOutOfTime = false;
  /** The failure that the error of the call will report. @type {Failed | undefined} */
  #reported;

  /** @param {{ now: number, isWrite: boolean, timeoutMs: number, attemptTimeoutMs: number }} call */
  constructor({ now, isWrite, timeoutMs, attemptTimeoutMs }) {
    this.#isWrite = isWrite;
    /** How long the call may take. @readonly */
    this.timeoutMs = Math.min(timeoutMs, TIMEOUT_MAX);
    this.#attemptTimeoutMs = attemptTimeoutMs;
    this.#deadline = now + this.timeoutMs;
  }

  /** Whether no server has been asked yet. */
  get isFirst() {
    return this.#sent === 0;
  }

  /** Whether the write may have been applied by an earlier attempt, or may still be. */
  get maybeApplied() {
    return this.#maybeApplied;
  }

  /**
   * How long an attempt that starts now may take. A large request gets more time, because sending it again would take as long. So does a
   * slow server, which starts over with each attempt.
   * @param {number} now
   * @param {number} [bytes]
   * @param {number} [waitMs] how long the server may wait
   * @param {boolean} [hasOneMember] whether no other server can do better
   */
  attemptTimeoutMs(now, bytes = 0, waitMs = 0, hasOneMember = false) {
    const slowMs = hasOneMember ? Infinity : this.#attemptTimeoutMs * 2 ** this.#tooSlow;
    return Math.max(1, Math.min(this.#deadline - now, (waitMs > 0 ? this.#attemptTimeoutMs + waitMs : slowMs) + bytes * PER_BYTE));
  }

  /**
   * Records a failure. Returns the pause before the next attempt, or nothing if there is none.
   * @param {Failed} failed
   * @param {number} now
   * @param {number} chance from 0 to 1
   * @returns {number | undefined}
   */
  record(failed, now, chance) {
    const { next, server, maybeApplied, isTimeout, code } = failed.facts;
    // A write that was held starts at the end of the queue again.
    if (code === "DEADLINE" || wasHeld(failed.facts)) this.#tooSlow += 1;
    if (server) this.#sent += 1;
    this.#maybeApplied ||= this.#isWrite && maybeApplied;
    // What a server said, or why none was reached, tells more than that time ran out.
    if (!this.#reported || !isTimeout) this.#reported = failed;
    if (next === "end") return undefined;
    // In a new session, the servers would not recognize the write, and could apply it twice.
    if (next === "new session" && this.#maybeApplied) return undefined;
    const pauseMs = next === "stop" ? 0 : this.#pause(failed, chance);
    const marginMs = wasHeld(failed.facts) ? Math.min(HELD_MARGIN, this.timeoutMs / 4) : 0;
    this.#isOutOfTime = now + pauseMs + marginMs >= this.#deadline;
    return this.#isOutOfTime || next === "stop" ? undefined : pauseMs;
  }

  /**
   * The first failure moves on to another server at once. Later pauses grow and are random, so that clients that failed together do
   * not return together.
   * @param {Failed} failed
   * @param {number} chance
   */
  #pause({ facts: { next, retryAfterMs } }, chance) {
    if (this.#sent <= 1 && next !== "again") return retryAfterMs;
    const longest = Math.min(PAUSE_FIRST * 2 ** Math.max(0, this.#sent - 1), PAUSE_MAX);
    return retryAfterMs + longest * chance;
  }

  /** What the call ends with after its last failure. */
  error() {
    const reported = this.#reported ?? new Failed("the call was not tried");
    const { next, server, code, field, limit, cause } = reported.facts;
    const gaveUp = this.#isOutOfTime && !(reported.facts.isTimeout && next === "stop");
    const reason = gaveUp ? `${reported.message}; gave up after ${this.timeoutMs} ms` : reported.message;
    const facts = { reason, code, field, limit, server, attempts: this.#sent, isFinal: next === "end", cause };
    return new (this.#maybeApplied ? OutcomeUnknown : NotApplied)(facts);
  }
}

exports.Attempts = Attempts;
exports.Failed = Failed;
exports.TIMEOUT_MAX = TIMEOUT_MAX;
exports.wasHeld = wasHeld;
