// What `Client.scan` returns, and the ranges of a typed map and of a transaction.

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

/**
 * Where the items of a scan come from. It applies `decode` to each.
 * @typedef {object} Source
 * @property {(decode: (item: any) => any) => AsyncGenerator<any, void, undefined>} iterate
 * @property {(decode: (item: any) => any) => Promise<any[]>} all
 */

/** Closes the loops of iterators that were dropped before their end. @type {FinalizationRegistry<{ cursor?: Cursor }>} */
const abandoned = new FinalizationRegistry(({ cursor }) => cursor?.close());

/**
 * The entries of a range, in key order and all at one revision. Iterate over them with `for await`, which loads a page at a time, or
 * `await` them all as an array.
 *
 * A loop may take as long as it needs. If its server fails, it ends with an error, or continues at a later revision with the option
 * `resume`. An awaited scan starts again by itself. One pass of a loop must not block the event loop for 20 s, or the server may close the
 * connection; it can `await` for much longer.
 *
 * `break`, `return` and errors free the loop's snapshot on the server. If you call `next()` yourself, call `return()` when you stop early.
 * Otherwise the snapshot stays until the iterator is garbage-collected, and takes one of the server's places for scans.
 * @template [Item=Entry]
 * @implements {AsyncIterable<Item>}
 * @implements {PromiseLike<Item[]>}
 */
class Scan {
  #source;
  #decode;

  /** @param {Source} source @param {(item: any) => Item} decode */
  constructor(source, decode) {
    this.#source = source;
    this.#decode = decode;
  }

  /** A scan of no entries. @internal @returns {Scan<never>} */
  static empty() {
    return new Scan({ async *iterate() {}, all: async () => [] }, (item) => /** @type {never} */ (item));
  }

  /**
   * The same scan with other items.
   * @internal
   * @template Item
   * @param {Scan} scan
   * @param {(entry: Entry) => Item} decode
   * @returns {Scan<Item>}
   */
  static decoded(scan, decode) {
    return new Scan(scan.#source, decode);
  }

  /** Starts a loop, which loads a page at a time. @returns {AsyncGenerator<Item, void, undefined>} */
  [Symbol.asyncIterator]() {
    return this.#source.iterate(this.#decode);
  }

  /**
   * Loads all entries into an array, for `await`.
   * @template [T=Item[]]
   * @template [E=never]
   * @param {((entries: Item[]) => T | PromiseLike<T>) | null} [resolved]
   * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
   * @returns {Promise<T | E>}
   */
  then(resolved, rejected) {
    return this.#source.all(this.#decode).then(resolved, rejected);
  }

  /**
   * Loads all entries, and handles an error like the `catch` of a promise.
   * @template [E=never]
   * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
   * @returns {Promise<Item[] | E>}
   */
  catch(rejected) {
    return this.#source.all(this.#decode).catch(rejected);
  }

  /**
   * Loads all entries, and then calls a function like the `finally` of a promise.
   * @param {(() => void) | null} [settled]
   * @returns {Promise<Item[]>}
   */
  finally(settled) {
    return this.#source.all(this.#decode).finally(settled);
  }
}

/** @param {() => Cursor} loop @param {() => Promise<Page[]>} allPages @returns {Scan} */
function scanOf(loop, allPages) {
  /** @type {Source} */
  const source = {
    iterate(decode) {
      const running = {};
      const items = itemsOf(loop, running, decode);
      abandoned.register(items, running);
      return items;
    },
    all: async (decode) => (await allPages()).flatMap(({ entries = [] }) => entries.map((entry) => decode(new Entry(entry)))),
  };
  return new Scan(source, (entry) => entry);
}

/** @template Item @param {() => Cursor} loop @param {{ cursor?: Cursor }} running @param {(entry: Entry) => Item} decode */
async function* itemsOf(loop, running, decode) {
  const cursor = running.cursor = loop();
  try {
    for (let entries; (entries = await cursor.nextPage()); ) {
      for (const entry of entries) {
        const pause = cursor.beforeEntry();
        if (pause) await pause;
        yield decode(new Entry(entry));
      }
    }
  } finally {
    cursor.close();
    running.cursor = undefined;
  }
}

exports.Scan = Scan;
exports.scanOf = scanOf;
