export { Scan };
import { Entry } from "./data.cjs";
export type Page = {
    entries?: import("./data.cjs").EntryMessage[];
};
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
declare class Scan<Item = Entry> implements AsyncIterable<Item>, PromiseLike<Item[]> {
    #private;
    /**
     * @param {() => AsyncIterable<Page>} pages
     * @param {() => Promise<Page[]>} allPages
     */
    constructor(pages: () => AsyncIterable<Page>, allPages: () => Promise<Page[]>);
    /**
     * The same scan with other items.
     * @template Item
     * @param {Scan} scan
     * @param {(entry: Entry) => Item} decode
     * @returns {Scan<Item>}
     */
    static decoded<Item>(scan: Scan, decode: (entry: Entry) => Item): Scan<Item>;
    /** @returns {AsyncGenerator<Item, void, undefined>} */
    [Symbol.asyncIterator](): AsyncGenerator<Item, void, undefined>;
    /**
     * @template [T=Item[]]
     * @template [E=never]
     * @param {((entries: Item[]) => T | PromiseLike<T>) | null} [resolved]
     * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
     * @returns {Promise<T | E>}
     */
    then<T = Item[], E = never>(resolved?: ((entries: Item[]) => T | PromiseLike<T>) | null, rejected?: ((error: any) => E | PromiseLike<E>) | null): Promise<T | E>;
    /**
     * @template [E=never]
     * @param {((error: any) => E | PromiseLike<E>) | null} [rejected]
     * @returns {Promise<Item[] | E>}
     */
    catch<E = never>(rejected?: ((error: any) => E | PromiseLike<E>) | null): Promise<Item[] | E>;
    /**
     * @param {(() => void) | null} [settled]
     * @returns {Promise<Item[]>}
     */
    finally(settled?: (() => void) | null): Promise<Item[]>;
}
