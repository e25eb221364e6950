export { Change };
export { Watch };
import { Entry, rangeMessage } from "./data.cjs";
export type ChangeKind = "put" | "extended" | "deleted" | "expired";
/** A change of one key. */
declare class Change {
    /** @type {import("./data.cjs").Bytes} */
    key: import("./data.cjs").Bytes;
    /** `put`, also for the entries that were there before; `extended`: it expires at another time; `deleted` or `expired`. */
    kind: ChangeKind;
    /** The key as it is from then on. `undefined` if it is gone. */
    entry: Entry | undefined;
    /** Revision of the change. */
    revision: bigint;
    /** @param {ChangeKind} kind @param {Entry} entry @param {bigint} revision */
    constructor(kind: ChangeKind, entry: Entry, revision: bigint);
    /** The key as text. */
    get keyText(): string;
    /** For `JSON.stringify`, as `Entry.toJSON`. */
    toJSON(): {
        kind: ChangeKind;
        entry: Entry | undefined;
        revision: string | number;
    };
}
export type Changes = {
    /**
     * Whether these are all entries that there are: forget those of before. So it is at the beginning, and after a
     * break that was longer than what the servers remember.
     */
    reset: boolean;
    /**
     * In order.
     */
    changes: Change[];
    /**
     * Nothing is missing up to this revision. A later watch can go on `after` it.
     */
    revision: bigint;
    /**
     * The cluster's clock there, in milliseconds since 1970: entries that expire up to then are gone, also if no change has
     * said so yet.
     */
    timeMs: number;
};
export type EntryMessage = {
    key: string;
    revision?: string;
};
export type ChangeMessage = {
    cause: string;
    entry: EntryMessage;
    revision: string;
};
export type Page = {
    reset?: boolean;
    changes?: ChangeMessage[];
    through?: string;
    clusterTimeMs?: string;
    next?: string;
};
/**
 * What changed since the last time.
 * @typedef {object} Changes
 * @property {boolean} reset Whether these are all entries that there are: forget those of before. So it is at the beginning, and after a
 *   break that was longer than what the servers remember.
 * @property {Change[]} changes In order.
 * @property {bigint} revision Nothing is missing up to this revision. A later watch can go on `after` it.
 * @property {number} timeMs The cluster's clock there, in milliseconds since 1970: entries that expire up to then are gone, also if no change has
 *   said so yet.
 */
/**
 * `WatchResponse` in JSON. The entry of a key that is gone is the key alone.
 * @typedef {{ key: string, revision?: string }} EntryMessage
 * @typedef {{ cause: string, entry: EntryMessage, revision: string }} ChangeMessage
 * @typedef {{ reset?: boolean, changes?: ChangeMessage[], through?: string, clusterTimeMs?: string, next?: string }} Page
 */
declare class Watch {
    #private;
    /** @param {import("./data.cjs").Data | import("./data.cjs").Range} range @param {{ after: bigint | number, keysOnly: boolean }} options */
    constructor(range: import("./data.cjs").Data | import("./data.cjs").Range, { after, keysOnly }: {
        after: bigint | number;
        keysOnly: boolean;
    });
    /** Nothing is missing up to this revision. */
    get revision(): bigint;
    /** The cluster's clock there, in milliseconds since 1970. */
    get timeMs(): number;
    /** What the next server is asked for. */
    get message(): {
        ranges: {
            start: string;
            end: string;
        }[];
        after: string;
        from: string;
        keysOnly: boolean;
    };
    /** Forgets the position, which means nothing in another cluster. The next server sends all entries. */
    startOver(): void;
    /**
     * Takes in a page, and returns what is complete now, if anything changed.
     * @param {Page} page
     * @returns {Changes | undefined}
     */
    take({ reset, changes, through, clusterTimeMs, next }: Page): Changes | undefined;
}
