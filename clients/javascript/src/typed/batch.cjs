// The updates of one client that wait for the same key. They share a read and a commit, and their functions run in order of arrival.
//
// A caller learns the result of its function only after the commit has succeeded. For example, three updates add 1 to a key that holds 5. One
// read returns 5, the functions make 6, 7 and 8 of it, and one commit writes 8. If another client has written 10 meanwhile, all three
// functions run again, and their callers get 11, 12 and 13.

"use strict";

const { performance } = require("node:perf_hooks");
const { Failed } = require("../attempts.cjs");
const { NotApplied, RaftmapError } = require("../errors.cjs");
const { Limit } = require("../waiting.cjs");
const { Caller, GRACE_MS } = require("./caller.cjs");
const { rewriting } = require("./key-queues.cjs");
const { Rounds } = require("./rounds.cjs");
const { ranOutOfTime } = require("./store.cjs");

// One commit is limited, so that it has a chance against other clients.
const CALLERS_MAX = 1024;
const FUNCTIONS_MS_MAX = 50;

/** @typedef {import("./draft.cjs").Draft} Draft */

class Batch {
  #calls;
  #rounds;
  /** In order of arrival. @type {Caller[]} */
  #callers = [];
  /** How many callers have not ended, and how many of those the current commit has. */
  #count = 0;
  #writtenCount = 0;
  #sizeMax = CALLERS_MAX;
  /** Callers can join until the first function runs. */
  #isOpen = true;
  #hasLateCallers = false;
  /** Stopping it cancels the current request, or the wait in the queue. */
  #request = new Limit(Infinity, "stop");
  /** As for any call, the time that a request waits in the throttle does not count against the timeouts of the callers. */
  #stoppedMs = 0;
  /** @type {number | undefined} */
  #stoppedAt;
  #now = () => (this.#stoppedAt ?? performance.now()) - this.#stoppedMs;

  /**
   * Runs an update, together with those that wait for the same key.
   * @param {import("./draft.cjs").Place} place
   * @param {import("./caller.cjs").Update} update
   * @returns {Promise<any>}
   */
  static update(place, update) {
    const last = update.calls.keyQueues.lastOwner(place);
    const batch = last instanceof Batch && last.#isOpen && last.#count > 0 ? last : new Batch(update.calls.shared, place);
    const result = batch.#add(update);
    if (batch !== last) void batch.#run(place);
    return result;
  }

  /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place} place */
  constructor(calls, place) {
    this.#calls = calls;
    this.#rounds = new Rounds(calls, place);
  }

  /** @param {import("./caller.cjs").Update} update */
  #add(update) {
    const caller = new Caller(update, this.#now, this.#stop);
    this.#callers.push(caller);
    this.#count += 1;
    this.#hasLateCallers = true;
    caller.start();
    return caller.result;
  }

  /** @param {import("./draft.cjs").Place} place */
  async #run(place) {
    const ticket = this.#calls.keyQueues.join([rewriting(place)], this);
    try {
      if (!ticket.isAdmitted) await ticket.wait(this.#request);
      while (this.#count > 0) {
        const draft = await this.#read();
        if (draft) await this.#write(draft, this.#runFunctions(draft));
      }
    } catch (error) {
      for (const caller of this.#callers) this.#end(caller, { error });
    } finally {
      this.#isOpen = false;
      ticket.leave();
    }
  }

  /** Nothing if the read has run out of time: the callers that came later still have some. */
  async #read() {
    const callers = this.#callers = this.#callers.filter(({ isOver }) => !isOver);
    const deadline = callers.reduce((latest, caller) => Math.max(latest, caller.deadline), 0);
    this.#hasLateCallers = false;
    try {
      return await this.#send(callers[0], deadline - this.#now(), (options) => this.#rounds.read(options));
    } catch (error) {
      if (!(error instanceof RaftmapError) || error.isFinal) throw error;
      const isBusy = this.#rounds.conflicts > 0 && ranOutOfTime(error);
      for (const caller of callers) {
        if (caller.deadline <= deadline + GRACE_MS) this.#end(caller, { error: isBusy ? this.#tooBusy(caller) : error });
      }
      return undefined;
    }
  }

  /** Returns the callers whose functions have run. @param {Draft} draft */
  #runFunctions(draft) {
    this.#isOpen = false;
    const ran = [];
    const until = performance.now() + FUNCTIONS_MS_MAX;
    for (const caller of this.#callers) {
      if (caller.isOver) continue;
      const bytes = caller.run(draft.bytes);
      // Its function may have aborted its own signal.
      if (caller.isOver) continue;
      if (bytes && this.#now() >= caller.deadline) {
        caller.outcome = undefined;
        this.#end(caller, { error: this.#tooBusy(caller) });
      } else if (bytes) {
        draft.set(bytes, caller.update.options.ttlMs);
        this.#writtenCount += 1;
      }
      if (ran.push(caller) === this.#sizeMax || performance.now() >= until) break;
    }
    return ran;
  }

  /** No caller learns the outcome of its function before the commit has succeeded. @param {Draft} draft @param {Caller[]} ran */
  async #write(draft, ran) {
    const written = ran.filter((caller) => caller.isWritten);
    if (ran.every(({ isOver }) => isOver)) return await this.#rounds.release();
    // With only the rest of its timeout, a caller with many conflicts would end with an unknown outcome.
    const now = this.#now();
    for (const caller of written) caller.waitUntil(now + caller.update.options.timeoutMs);
    const timeoutMs = Math.max(...ran.map(({ update }) => update.options.timeoutMs));
    try {
      const succeeded = await this.#send(ran[0], timeoutMs, (options) => this.#rounds.write(draft, options, this.#hasLateCallers));
      if (!succeeded) return this.#prepareRetry(ran);
      for (const caller of ran) if (caller.outcome) this.#end(caller, caller.outcome);
      this.#sizeMax = Math.min(2 * this.#sizeMax, CALLERS_MAX);
    } catch (error) {
      // One caller may be the cause, as with a value that is too large. Smaller commits find it.
      if (error instanceof NotApplied && error.isFinal && written.length > 1) this.#sizeMax = Math.ceil(written.length / 2);
      else for (const caller of written.length > 0 ? written : ran) this.#end(caller, { error });
      this.#prepareRetry(ran);
    }
  }

  /** The round has not applied these callers. @param {Caller[]} ran */
  #prepareRetry(ran) {
    for (const caller of ran) {
      if (caller.stopped) this.#end(caller, { error: caller.stopped.toError() });
      else if (this.#now() >= caller.deadline) this.#end(caller, { error: this.#tooBusy(caller) });
      if (caller.isOver) continue;
      caller.outcome = undefined;
      caller.waitUntil(caller.deadline);
    }
    this.#writtenCount = 0;
  }

  /**
   * @template T
   * @param {Caller} first
   * @param {number} timeoutMs
   * @param {(options: import("./rounds.cjs").Options) => Promise<T>} request
   */
  #send({ update: { options: { attemptTimeoutMs } } }, timeoutMs, request) {
    const within = this.#request = new Limit(Infinity, "stop");
    return request({ timeoutMs: Math.max(1, Math.ceil(timeoutMs)), attemptTimeoutMs, within, onQueued: this.#stopClock });
  }

  /** Returns what restarts it. */
  #stopClock = () => {
    const stoppedAt = this.#stoppedAt = performance.now();
    return () => {
      this.#stoppedMs += performance.now() - stoppedAt;
      this.#stoppedAt = undefined;
    };
  };

  /** @param {Caller} caller @param {Failed} why */
  #stop = (caller, why) => {
    if (caller.isWritten && this.#writtenCount === 1) {
      // Nobody else needs the commit, and its error says whether it was sent.
      caller.stopped = why;
      return this.#request.stop(why);
    }
    const error = why.facts.isTimeout && !caller.isWritten && this.#rounds.conflicts > 0 ? this.#tooBusy(caller) : why.toError(caller.isWritten);
    this.#end(caller, { error });
    if (this.#count === 0) this.#request.stop(new Failed("all callers have left", { next: "stop" }));
  };

  /** @param {Caller} caller @param {NonNullable<Caller["outcome"]>} outcome */
  #end(caller, outcome) {
    if (caller.isOver) return;
    if (caller.isWritten) this.#writtenCount -= 1;
    this.#count -= 1;
    caller.end(outcome);
  }

  /** @param {Caller} caller */
  #tooBusy({ update }) {
    return this.#rounds.gaveUp(update.describe(), update.options.timeoutMs);
  }
}

exports.Batch = Batch;
