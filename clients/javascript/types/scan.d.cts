export { Scan };
export { scanOf };
import { Entry } from "./data.cjs";
export type Page = {
    entries?: import("./data.cjs").EntryMessage[];
};
export type Cursor = {
    nextPage: () => Promise<Page["entries"]>;
    beforeEntry: () => Promise<void> | undefined;
    close: () => void;
};
export type Source = {
    iterate: (decode: (item: any) => any) => AsyncGenerator<any, void, undefined>;
    all: (decode: (item: any) => any) => Promise<any[]>;
};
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
declare class Scan<Item = Entry> implements AsyncIterable<Item>, PromiseLike<Item[]> {
    #private;
    /** @param {Source} source @param {(item: any) => Item} decode */
    constructor(source: Source, decode: (item: any) => Item);
    /** A scan of no entries. @internal @returns {Scan<never>} */
    static empty(): Scan<never>;
    /**
     * The same scan with other items.
     * @internal
     * @template Item
     * @param {Scan} scan
     * @param {(entry: Entry) => Item} decode
     * @returns {Scan<Item>}
     */
    static decoded<Item>(scan: Scan, decode: (entry: Entry) => Item): Scan<Item>;
    /** Starts a loop, which loads a page at a time. @returns {AsyncGenerator<Item, void, undefined>} */
    [Symbol.asyncIterator](): AsyncGenerator<Item, void, undefined>;
    /**
     * Loads all entries into an array, for `await`.
     * @template [T=Item[]]
     * @template [E=never]
     * @param {((entries: Item[]) => T | PromiseLike<T>) | null} [resolved]
     * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
     * @returns {Promise<T | E>}
     */
    then<T = Item[], E = never>(resolved?: ((entries: Item[]) => T | PromiseLike<T>) | null, rejected?: ((error: any) => E | PromiseLike<E>) | null): Promise<T | E>;
    /**
     * Loads all entries, and handles an error like the `catch` of a promise.
     * @template [E=never]
     * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
     * @returns {Promise<Item[] | E>}
     */
    catch<E = never>(rejected?: ((error: any) => E | PromiseLike<E>) | null): Promise<Item[] | E>;
    /**
     * Loads all entries, and then calls a function like the `finally` of a promise.
     * @param {(() => void) | null} [settled]
     * @returns {Promise<Item[]>}
     */
    finally(settled?: (() => void) | null): Promise<Item[]>;
}
/** @param {() => Cursor} loop @param {() => Promise<Page[]>} allPages @returns {Scan} */
declare function scanOf(loop: () => Cursor, allPages: () => Promise<Page[]>): Scan;
