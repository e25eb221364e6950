// What `Client.scan` returns, and the iteration of a typed map.

"use strict";

const { Entry } = require("./data.cjs");

/** @typedef {{ entries?: import("./data.cjs").EntryMessage[] }} Page */

/**
 * The entries of a range, in key order and all at one revision. Iterate over them with `for await`, which loads a page at a time, or
 * `await` them all as an array.
 *
 * If a server fails after the first page, the iteration ends with an error: continue after the last key with a new scan, which is at a
 * later revision. An awaited scan starts again by itself.
 * @template [Item=Entry]
 * @implements {AsyncIterable<Item>}
 * @implements {PromiseLike<Item[]>}
 */
class Scan {
  #pages;
  #allPages;
  /** @type {(entry: Entry) => any} */
  #decode = (entry) => entry;

  /**
   * @param {() => AsyncIterable<Page>} pages
   * @param {() => Promise<Page[]>} allPages
   */
  constructor(pages, allPages) {
    this.#pages = pages;
    this.#allPages = allPages;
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
    const decoded = new Scan(scan.#pages, scan.#allPages);
    decoded.#decode = decode;
    return decoded;
  }

  /** @returns {AsyncGenerator<Item, void, undefined>} */
  async *[Symbol.asyncIterator]() {
    for await (const { entries = [] } of this.#pages()) {
      for (const entry of entries) yield this.#decode(new Entry(entry));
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
