export { Objects };
export { Slot };
import { Draft } from "./draft.cjs";
export type Bytes = import("../data.cjs").Bytes;
export type Typed = {
    coding: import("./coding.cjs").Coding<any, any>;
    key: unknown;
};
export type View = Typed & {
    opened: import("./coding.cjs").Opened<any>;
    home: Content;
};
export type Given = Typed & {
    value: unknown;
    bytes: Bytes;
    fingerprint: string | undefined;
};
export type Content = {
    /**
     * The value whose changes in place are written here.
     */
    view?: View;
    /**
     * The last set, unless it was one of that value.
     */
    given?: Given;
    /**
     * The type as which a read has returned the value.
     */
    returnedAs?: Typed;
    /**
     * Whether a set has taken its unknown fields elsewhere.
     */
    wasCarried?: boolean;
    /**
     * The type of the set that has created it without any unknown fields to keep.
     */
    newAs?: Typed;
};
/** What the slots of one attempt share. */
declare class Objects {
    /** The objects that reads have returned. @type {Map<unknown, View>} */
    read: Map<unknown, View>;
    /** The last set of each object. @type {Map<unknown, Given>} */
    given: Map<unknown, Given>;
}
declare class Slot {
    #private;
    draft: Draft;
    describe: () => string;
    /** Whether the function knows the value, because it has read or written the key. */
    isKnown: boolean;
    /** Whether the function has asked for the stored value, even if a conflict came first. */
    wasRead: boolean;
    /** Whether a range has read the key. The condition on that range covers it. */
    isListed: boolean;
    /** The read in progress, with the steps that wait for it. @type {Promise<unknown> | undefined} */
    pending: Promise<unknown> | undefined;
    /** @param {import("./draft.cjs").Place} place @param {Typed} typed @param {Objects} objects */
    constructor(place: import("./draft.cjs").Place, { coding, key }: Typed, objects: Objects);
    /** Whether the function is known to change the key. If its read has failed, no later step has run. */
    get isWritten(): boolean;
    /** The values that are gone with this key, and whose objects were set nowhere. @returns {import("./moves.cjs").Stored[]} */
    get removed(): import("./moves.cjs").Stored[];
    /** The value of a new key, unless it was read from another one. @returns {import("./moves.cjs").Stored[]} */
    get inserted(): import("./moves.cjs").Stored[];
    /** Takes what is stored. An earlier addition becomes a set. @param {import("../data.cjs").Entry | undefined} entry */
    read(entry: import("../data.cjs").Entry | undefined): void;
    /** Like `get`, with the entry from a range. @param {Typed} typed @param {import("../data.cjs").Entry | undefined} entry */
    getListed(typed: Typed, entry: import("../data.cjs").Entry | undefined): any;
    /** Returns the same object each time. @param {Typed} typed */
    get(typed: Typed): any;
    /** @param {Given} given @param {number | undefined} ttlMs */
    set(given: Given, ttlMs: number | undefined): void;
    /** @param {Given} given @param {number | undefined} ttlMs */
    replace(given: Given, ttlMs: number | undefined): void;
    /** @param {bigint} amount */
    add(amount: bigint): void;
    delete(): void;
    /** Deletes the key, and returns the step that gives its content to another one. @param {Typed} target @returns {(slot: Slot) => void} */
    take(target: Typed): (slot: Slot) => void;
    /** Puts into the draft what the function has changed in place. */
    finish(): void;
}
