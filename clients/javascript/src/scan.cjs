// What `Client.scan` returns, and the iteration of a typed map.

"use strict";

const { Entry } = require("./data.cjs");

/** @typedef {{ entries?: import("./data.cjs").EntryMessage[] }} Page */
/**
 * What a scan uses of a `Loop`.
 * @typedef {object} Cursor
 * @property {() => Promise<Page["entries"]>} nextPage
 * @property {() => Promise<void> | undefined} beforeEntry
 * @property {() => void} close
 */

/** Closes the loops of iterators that were dropped before their end. @type {FinalizationRegistry<{ cursor?: Cursor }>} */
const abandoned = new FinalizationRegistry(({ cursor }) => cursor?.close());

/**
 * The entries of a range, in key order and all at one revision. Iterate over them with `for await`, which loads a page at a time, or
 * `await` them all as an array.
 *
 * A loop may take as long as it needs. If its server fails, it ends with an error, or continues at a later revision with the option
 * `resume`. An awaited scan starts again by itself.
 * @template [Item=Entry]
 * @implements {AsyncIterable<Item>}
 * @implements {PromiseLike<Item[]>}
 */
class Scan {
  #loop;
  #allPages;
  /** @type {(entry: Entry) => any} */
  #decode = (entry) => entry;

  /**
   * @param {() => Cursor} loop
   * @param {() => Promise<Page[]>} allPages
   */
  constructor(loop, allPages) {
    this.#loop = loop;
    this.#allPages = allPages;
  }

  /** A scan of no entries. @returns {Scan<never>} */
  static empty() {
    return new Scan(() => ({ nextPage: async () => undefined, beforeEntry: () => undefined, close() {} }), async () => []);
  }

  /**
   * The same scan with other items.
   * @template Item
   * @param {Scan} scan
   * @param {(entry: Entry) => Item} decode
   * @returns {Scan<Item>}
   */
  static decoded(scan, decode) {
    /** @type {Scan<Item>} */
    const decoded = new Scan(scan.#loop, scan.#allPages);
    decoded.#decode = decode;
    return decoded;
  }

  /** @returns {AsyncGenerator<Item, void, undefined>} */
  [Symbol.asyncIterator]() {
    const running = {};
    const items = this.#items(running);
    abandoned.register(items, running);
    return items;
  }

  /** @param {{ cursor?: Cursor }} running @returns {AsyncGenerator<Item, void, undefined>} */
  async *#items(running) {
    const cursor = running.cursor = this.#loop();
    try {
      for (let entries; (entries = await cursor.nextPage()); ) {
        for (const entry of entries) {
          const pause = cursor.beforeEntry();
          if (pause) await pause;
          yield this.#decode(new Entry(entry));
        }
      }
    } finally {
      cursor.close();
      running.cursor = undefined;
    }
  }

  /** @returns {Promise<Item[]>} */
  async #all() {
    const pages = await this.#allPages();
    return pages.flatMap(({ entries = [] }) => entries.map((entry) => this.#decode(new Entry(entry))));
  }

  /**
   * @template [T=Item[]]
   * @template [E=never]
   * @param {((entries: Item[]) => T | PromiseLike<T>) | null} [resolved]
   * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
   * @returns {Promise<T | E>}
   */
  then(resolved, rejected) {
    return this.#all().then(resolved, rejected);
  }

  /**
   * @template [E=never]
   * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
   * @returns {Promise<Item[] | E>}
   */
  catch(rejected) {
    return this.#all().catch(rejected);
  }

  /**
   * @param {(() => void) | null} [settled]
   * @returns {Promise<Item[]>}
   */
  finally(settled) {
    return this.#all().finally(settled);
  }
}

exports.Scan = Scan;
