export { FIRST_PAGE_BYTES };
export { Loop };
import { Limit } from "./waiting.cjs";
declare const FIRST_PAGE_BYTES: number;
export type EntryMessage = import("./data.cjs").EntryMessage;
export type Opened = import("./ranges.cjs").Opened;
export type ScanMessage = {
    start?: string;
    end?: string;
    limit?: number;
    reverse?: boolean;
    keysOnly?: boolean;
    minRevision?: string;
};
export type Page = {
    revision?: string;
    entries?: EntryMessage[];
    done?: boolean;
};
export type Requests = {
    open: (scan: ScanMessage) => Promise<Opened>;
    next: (stream: Opened["stream"]) => Promise<Page>;
    /**
     * Counts the loop as open, and lets the signal and `close` stop the limit. Returns
     * what takes that back.
     */
    enter: (loop: Loop, limit: Limit) => () => void;
};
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
declare class Loop {
    #private;
    /** @param {ScanMessage} scan @param {boolean} resumes @param {Requests} requests */
    constructor(scan: ScanMessage, resumes: boolean, requests: Requests);
    /** The next entries, or nothing at the end. */
    nextPage(): Promise<import("./data.cjs").EntryMessage[] | undefined>;
    /** The caller takes an entry. Returns what it has to wait for first, if anything. */
    beforeEntry(): Promise<void> | undefined;
    /** Requests pages that the caller may never need, and returns whether it did. With the last page, the server has room for another scan. */
    readAhead(): boolean;
    /** Frees the snapshot on the server. */
    close(): void;
}
