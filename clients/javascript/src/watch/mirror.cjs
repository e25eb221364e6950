// Mirrors: an up-to-date copy of some entries in the program's memory.

"use strict";

const process = require("node:process");
const { setTimeout: sleep } = require("node:timers/promises");
const { refuseMore, withoutIndex } = require("../arguments.cjs");
const { toBytes } = require("../data.cjs");
const { RaftmapError } = require("../errors.cjs");
const { isOtherCluster } = require("../network/servers.cjs");
const { Notifier } = require("../waiting.cjs");
const { ClusterTime } = require("./cluster-time.cjs");
const { Watching } = require("./watching.cjs");

const PAUSE_MS = 500; // after an error, because a refusal returns at once

/** @typedef {import("../data.cjs").Data} Data */
/** @typedef {import("../data.cjs").Entry} Entry */
/** @typedef {import("./watching.cjs").Watcher & Pick<import("../typed/store.cjs").Requests, "answer" | "readCluster">} Requests */

/** Whether servers refuse the client, rather than being out of reach. @param {unknown} error */
function isRefusal(error) {
  return !(error instanceof RaftmapError) || error.isFinal || ["DENIED", "UNAUTHENTICATED"].includes(error.code) || isOtherCluster(error);
}

/** Keys that differ in one byte differ here, too. @param {Data} key */
const nameOf = (key) => toBytes(key, "a key").toString("latin1");

/**
 * A copy of the entries under a prefix. It is kept up to date until `close()`. Until then, it keeps the process running. Reads use no
 * network, and never return an entry that has expired.
 *
 * After an error, the mirror prints one warning with the code `RAFTMAP_MIRROR`, and keeps trying. While the servers are out of reach, reads
 * return the copy, and `ageMs` grows. While they refuse the client, or belong to another cluster, reads throw that error.
 */
class Mirror {
  #watching;
  #abort = new AbortController();
  #time;
  /** @type {Map<string, Entry>} */
  #entries = new Map();
  #revision = 0n;
  #isOver = false;
  /** @type {unknown} */
  #error;
  /** Why reads fail until the copy is current again. @type {unknown} */
  #refusal;
  #isInterrupted = false;
  #hasNews = false;
  /** Whether an entry has had an expiry, so that the time matters. */
  #hasExpiry = false;
  #changes = new Notifier();

  /**
   * Returns a mirror once it is complete.
   * @internal
   * @param {Requests} calls
   * @param {import("./watch.cjs").Watch} watch
   * @param {{ timeoutMs: number, attemptTimeoutMs: number }} options
   */
  static async load(calls, watch, options) {
    const mirror = new Mirror(calls, watch, options);
    if (!await mirror.#step()) return await calls.answer(/** @type {never} */ (undefined)); // the client is closed
    if (mirror.#hasExpiry) await mirror.#time.refresh();
    mirror.#hasNews = false;
    void mirror.#follow();
    return mirror;
  }

  /** @param {Requests} calls @param {import("./watch.cjs").Watch} watch @param {{ timeoutMs: number, attemptTimeoutMs: number }} options */
  constructor(calls, watch, options) {
    const { signal } = this.#abort;
    this.#watching = new Watching(calls, watch, { ...options, signal });
    this.#time = new ClusterTime(() => calls.readCluster("Revert/Time", { timeoutMs: options.attemptTimeoutMs, signal }));
  }

  /** Returns the entry of a key, or `undefined` if the key does not exist. @param {Data} key @returns {Entry | undefined} */
  get(key) {
    refuseMore("get(key)", withoutIndex(arguments), 1);
    if (this.#refusal) throw this.#refusal;
    const entry = this.#entries.get(nameOf(key));
    return entry && (entry.expiresAtMs === undefined || entry.expiresAtMs > this.#time.nowMs) ? entry : undefined;
  }

  /** Returns all entries, in key order. @returns {Entry[]} */
  entries() {
    refuseMore("entries()", arguments, 0);
    if (this.#refusal) throw this.#refusal;
    const { nowMs } = this.#time;
    const names = [...this.#entries.keys()].sort();
    return names.map((name) => /** @type {Entry} */ (this.#entries.get(name))).filter(({ expiresAtMs = Infinity }) => expiresAtMs > nowMs);
  }

  /** The revision of the last change in this copy. */
  get revision() {
    return this.#revision;
  }

  /** The time since a server last confirmed that the copy is complete: a few seconds, while the servers can be reached. */
  get ageMs() {
    return this.#watching.ageMs;
  }

  /**
   * Waits until something has changed since the last call, and returns the revision; `undefined` once the mirror is closed.
   *
   * If no server responds, or the servers refuse the client, it fails with `NotApplied`. The mirror keeps trying.
   * @returns {Promise<bigint | undefined>}
   */
  async changed() {
    refuseMore("changed()", arguments, 0);
    while (!this.#hasNews && !this.#error && !this.#isOver) await this.#changes.next();
    const error = this.#error;
    this.#error = undefined;
    if (error) throw error;
    if (!this.#hasNews) return undefined;
    this.#hasNews = false;
    return this.#revision;
  }

  /** Stops updating the copy. */
  close() {
    this.#isOver = true;
    this.#abort.abort();
    this.#changes.notify();
  }

  async #follow() {
    while (!this.#isOver) {
      try {
        if (!await this.#step()) this.#isOver = true;
        else if (this.#hasExpiry) void this.#time.refresh();
        this.#changes.notify();
      } catch (error) {
        this.#interrupt(error);
        this.#changes.notify();
        await sleep(PAUSE_MS, undefined, { signal: this.#abort.signal }).catch(() => {});
      }
    }
  }

  /** Brings the copy up to date. Returns false once the mirror or its client is closed. */
  async #step() {
    // After an error, reads must not wait for the next change.
    const step = await Watching.poll(this.#watching, this.#isInterrupted ? 1 : undefined);
    if (!step) return false;
    const { changes } = step;
    if (changes) this.#apply(changes);
    this.#time.confirm(this.#watching.timeMs, changes?.reset ?? false);
    this.#isInterrupted = false;
    this.#refusal = undefined;
    return true;
  }

  /** @param {unknown} error */
  #interrupt(error) {
    if (!this.#isInterrupted) {
      process.emitWarning(`raftmap: a mirror is not current, and keeps trying: ${/** @type {Error} */ (error).message}`, { code: "RAFTMAP_MIRROR" });
    }
    this.#isInterrupted = true;
    this.#error = error;
    if (isRefusal(error)) this.#refusal = error;
  }

  /** @param {import("./watch.cjs").Changes} changes */
  #apply({ reset, changes, revision }) {
    if (reset) this.#entries.clear();
    for (const { key, entry } of changes) {
      if (entry) this.#entries.set(nameOf(key), entry);
      else this.#entries.delete(nameOf(key));
      this.#hasExpiry ||= entry?.expiresAtMs !== undefined;
    }
    this.#revision = revision;
    this.#hasNews = true;
  }
}

exports.Mirror = Mirror;
