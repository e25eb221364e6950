// Mirrors: an up-to-date copy of some entries in the program's memory.

"use strict";

const { checkArguments } = require("./arguments.cjs");
const { toBytes } = require("./data.cjs");

/** @typedef {import("./data.cjs").Data} Data */
/** @typedef {import("./data.cjs").Entry} Entry */
/** @typedef {import("./watching.cjs").Watching} Watching */

/** Keys that differ in one byte differ here, too. @param {Data} key */
const nameOf = (key) => toBytes(key, "a key").toString("latin1");

/**
 * A copy of the entries under a prefix. It is kept up to date until `close()`. Until then, it keeps the process running. Reads use no
 * network.
 */
class Mirror {
  #watching;
  #abort;
  /** @type {Map<string, Entry>} */
  #entries = new Map();
  #revision = 0n;
  #isOver = false;
  /** @type {unknown} */
  #error;
  #hasNews = false;
  /** @type {(() => void)[]} */
  #waiting = [];

  /**
   * @param {Watching} watching
   * @param {import("./watch.cjs").Changes} first
   * @param {AbortController} abort what ends the watch
   */
  constructor(watching, first, abort) {
    this.#watching = watching;
    this.#abort = abort;
    this.#apply(first);
    void this.#follow();
  }

  /** Returns the entry of a key, or `undefined` if the key does not exist. @param {Data} key @returns {Entry | undefined} */
  get(key) {
    checkArguments("mirror.get", arguments);
    const entry = this.#entries.get(nameOf(key));
    return entry && this.#exists(entry) ? entry : undefined;
  }

  /** Returns all entries, in key order. @returns {Entry[]} */
  entries() {
    checkArguments("mirror.entries", arguments);
    const names = [...this.#entries.keys()].sort();
    return names.map((name) => /** @type {Entry} */ (this.#entries.get(name))).filter((entry) => this.#exists(entry));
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
   * If no server answers, it ends with `NotApplied`. The mirror keeps what it has, and continues when one does.
   * @returns {Promise<bigint | undefined>}
   */
  async changed() {
    checkArguments("mirror.changed", arguments);
    while (!this.#hasNews && !this.#error && !this.#isOver) await new Promise((resolve) => this.#waiting.push(() => resolve(undefined)));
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
    this.#notify();
  }

  /** @param {Entry} entry */
  #exists({ expiresAtMs }) {
    return expiresAtMs === undefined || expiresAtMs > this.#watching.timeMs;
  }

  async #follow() {
    while (!this.#isOver) {
      try {
        const { done, value } = await this.#watching.next();
        if (done || !value) {
          this.#isOver = true;
        } else {
          this.#apply(value);
          this.#hasNews = true;
        }
      } catch (error) {
        this.#error = error;
        this.#isOver ||= /** @type {any} */ (error).isFinal !== false;
      }
      this.#notify();
    }
  }

  /** @param {import("./watch.cjs").Changes} changes */
  #apply({ reset, changes, revision }) {
    if (reset) this.#entries.clear();
    for (const { key, entry } of changes) {
      if (entry) this.#entries.set(nameOf(key), entry);
      else this.#entries.delete(nameOf(key));
    }
    this.#revision = revision;
  }

  #notify() {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}

exports.Mirror = Mirror;
