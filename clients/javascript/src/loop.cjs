// One loop over a range: which pages it requests when, and where it resumes.
//
// The server sends a page only on request, so a loop that stops early costs little, and a slow one fills no buffer. For example, the first
// page has 4 KiB. When the caller needs more, the loop requests 32 KiB, and then stays one page ahead, with 256 KiB and 1 MiB. While a slow
// caller works through a page, a request for 0 bytes every 5 s tells the server that the loop is alive.

"use strict";

const { performance } = require("node:perf_hooks");
const { setImmediate: nextIteration } = require("node:timers/promises");
const { NotApplied } = require("./errors.cjs");
const { Limit } = require("./waiting.cjs");

const FIRST_PAGE_BYTES = 4 << 10;
const PAGE_BYTES_MAX = 1 << 20;
const PAGE_GROWTH = 8;
const PAGES_AHEAD_MAX = 12; // about what an unpaced scan has in the buffers of server and client

// Milliseconds.
const PROGRESS_EVERY = 5000;
const YIELD_EVERY = 100;

/** @typedef {import("./data.cjs").EntryMessage} EntryMessage */
/** @typedef {import("./ranges.cjs").Opened} Opened */
/** @typedef {{ start?: string, end?: string, limit?: number, reverse?: boolean, keysOnly?: boolean, minRevision?: string }} ScanMessage */
/** @typedef {{ revision?: string, entries?: EntryMessage[], done?: boolean }} Page */
/**
 * @typedef {object} Requests
 * @property {(scan: ScanMessage) => Promise<Opened>} open
 * @property {(stream: Opened["stream"]) => Promise<Page>} next
 * @property {(loop: Loop, limit: Limit) => () => void} enter Counts the loop as open, and lets the signal and `close` stop the limit. Returns
 *   what takes that back.
 */

class Loop {
  /** What is left to read. */
  #scan;
  #resumes;
  #requests;
  /** @type {Opened | undefined} */
  #opened;
  /** @type {(() => void) | undefined} */
  #leave;
  /** The signal or `close` has ended the loop early. @type {import("./attempts.cjs").Failed | undefined} */
  #stopped;
  #isDone = false;
  #pageBytes = FIRST_PAGE_BYTES;
  /** The sizes of the requests that have no response yet, oldest first. @type {number[]} */
  #requested = [];
  #requestedAt = 0;
  #yieldedAt = performance.now();

  /** @param {ScanMessage} scan @param {boolean} resumes @param {Requests} requests */
  constructor(scan, resumes, requests) {
    this.#scan = scan;
    this.#resumes = resumes;
    this.#requests = requests;
  }

  /** The next entries, or nothing at the end. */
  async nextPage() {
    if (this.#isDone) return undefined;
    const opened = this.#opened;
    const page = opened ? await this.#continue(opened).catch((error) => this.#resume(error)) : await this.#open();
    const { entries = [], done = false, revision } = page;
    if (entries.length > 0) this.#advance(entries, revision);
    if (done || this.#isDone) this.close();
    return entries;
  }

  /** The caller takes an entry. Returns what it has to wait for first, if anything. */
  beforeEntry() {
    if (this.#isDone) return undefined;
    if (this.#stopped) throw this.#stopped.toError();
    const now = performance.now();
    if (now - this.#requestedAt >= PROGRESS_EVERY) this.#request(0);
    return now - this.#yieldedAt < YIELD_EVERY ? undefined : this.#yield();
  }

  /** Requests pages that the caller may never need, and returns whether it did. With the last page, the server has room for another scan. */
  readAhead() {
    const count = this.#opened?.isPaced ? PAGES_AHEAD_MAX - this.#requested.filter(Boolean).length : 0;
    for (let at = 0; at < count; at += 1) this.#request(PAGE_BYTES_MAX);
    return count > 0;
  }

  /** Frees the snapshot on the server. */
  close() {
    this.#isDone = true;
    this.#free();
  }

  #free() {
    this.#opened?.stream.close();
    this.#leave?.();
    this.#leave = undefined;
  }

  /** A synchronous body never lets the event loop answer the server's pings. Only the second iteration is sure to follow a read of the socket. */
  async #yield() {
    await nextIteration();
    await nextIteration();
    this.#yieldedAt = performance.now();
  }

  /** @returns {Promise<Page>} */
  async #open() {
    this.#opened = await this.#requests.open(this.#scan);
    this.#requested = [];
    this.#requestedAt = performance.now();
    const limit = new Limit(Infinity, "stop");
    this.#leave = this.#requests.enter(this, limit);
    limit.onStop((why) => {
      this.#stopped = why;
      this.#free();
    });
    return this.#opened.first;
  }

  /** @param {Opened} opened @returns {Promise<Page>} */
  async #continue({ stream, isPaced }) {
    if (!isPaced) return await this.#requests.next(stream);
    this.#requestPage();
    for (;;) {
      const page = await this.#requests.next(stream);
      if (page.done) return page;
      if (this.#requested.shift() === 0) continue;
      // A caller that wants a second page probably wants a third.
      this.#requestPage();
      return page;
    }
  }

  /** @param {unknown} error */
  async #resume(error) {
    this.#free();
    if (!(error instanceof NotApplied) || error.isFinal || this.#stopped) throw error;
    if (this.#resumes) return await this.#open();
    error.message += "; to continue at a later revision, pass the option resume: true";
    throw error;
  }

  /** Does nothing if a page is on its way. */
  #requestPage() {
    if (this.#requested.some(Boolean)) return;
    this.#pageBytes = Math.min(this.#pageBytes * PAGE_GROWTH, PAGE_BYTES_MAX);
    this.#request(this.#pageBytes);
  }

  /** @param {number} pageBytes 0: only a sign of progress */
  #request(pageBytes) {
    this.#requestedAt = performance.now();
    if (!this.#opened?.isPaced) return;
    this.#requested.push(pageBytes);
    this.#opened.stream.send(JSON.stringify({ pageBytes }));
  }

  /** Takes these entries out of what is left to read. @param {EntryMessage[]} entries @param {string | undefined} minRevision */
  #advance(entries, minRevision) {
    const { limit, reverse } = this.#scan;
    const { key } = entries[entries.length - 1];
    const bound = reverse ? { end: key } : { start: Buffer.concat([Buffer.from(key, "base64"), Buffer.of(0)]).toString("base64") };
    this.#scan = { ...this.#scan, ...bound, limit: limit && limit - entries.length, minRevision };
    this.#isDone ||= limit === entries.length;
  }
}

exports.FIRST_PAGE_BYTES = FIRST_PAGE_BYTES;
exports.Loop = Loop;
