export { Change };
export { Watch };
import { Entry, rangeMessage } from "../data.cjs";
export type ChangeKind = "put" | "extended" | "deleted" | "expired";
/** A change of one key. */
declare class Change {
    /** The key, as it is stored. @type {import("../data.cjs").Bytes} */
    key: import("../data.cjs").Bytes;
    /** `put` if the key was set, or existed when the watch began; `extended` if only its expiry has changed. */
    kind: ChangeKind;
    /** The entry after the change; `undefined` if the key was deleted or has expired. */
    entry: Entry | undefined;
    /** The revision of the change. */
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
     * Whether the batch has all entries, so that it replaces your copy. That holds for the first batch, and if the
     * servers have discarded changes that the watch needs.
     */
    reset: boolean;
    /**
     * The changes, in order.
     */
    changes: Change[];
    /**
     * Nothing is missing up to this revision. Pass it as `after` to continue in another watch.
     */
    revision: bigint;
    /**
     * The cluster's time, in milliseconds since 1970. Treat entries that expire by then as gone.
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
 * @property {boolean} reset Whether the batch has all entries, so that it replaces your copy. That holds for the first batch, and if the
 *   servers have discarded changes that the watch needs.
 * @property {Change[]} changes The changes, in order.
 * @property {bigint} revision Nothing is missing up to this revision. Pass it as `after` to continue in another watch.
 * @property {number} timeMs The cluster's time, in milliseconds since 1970. Treat entries that expire by then as gone.
 */
/**
 * `WatchResponse` in JSON. The entry of a key that is gone is the key alone.
 * @typedef {{ key: string, revision?: string }} EntryMessage
 * @typedef {{ cause: string, entry: EntryMessage, revision: string }} ChangeMessage
 * @typedef {{ reset?: boolean, changes?: ChangeMessage[], through?: string, clusterTimeMs?: string, next?: string }} Page
 */
declare class Watch {
    #private;
    /** @param {import("../data.cjs").Data | import("../data.cjs").Range} range @param {{ after: bigint | number, keysOnly: boolean }} options */
    constructor(range: import("../data.cjs").Data | import("../data.cjs").Range, { after, keysOnly }: {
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
    /**
     * Takes in a page, and returns what is complete now, if anything changed.
     * @param {Page} page
     * @returns {Changes | undefined}
     */
    take({ reset, changes, through, clusterTimeMs, next }: Page): Changes | undefined;
}
