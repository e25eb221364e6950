export { CONFLICTS_BEFORE_TURN };
export { Rounds };
import { Draft } from "./draft.cjs";
/** After this many conflicts, a call asks the leader for a turn. */
declare const CONFLICTS_BEFORE_TURN = 2;
export type Options = import("./store.cjs").RequestOptions & {
    timeoutMs: number;
};
/** @typedef {import("./store.cjs").RequestOptions & { timeoutMs: number }} Options */
declare class Rounds {
    #private;
    /** These two count from the last write. */
    conflicts: number;
    /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place[]} places */
    constructor(calls: import("./store.cjs").Requests, places: import("./draft.cjs").Place[]);
    /** A draft for each key. @param {Options} options */
    read(options: Options): Promise<Draft[]>;
    /**
     * Writes the changes unless there is a conflict, and returns whether it did.
     * @param {Draft[]} drafts
     * @param {Options} options With only the rest of its timeout, a call with many conflicts would end with an unknown outcome.
     * @param {boolean} [mayBeOld] whether a caller came after the read, so that the entries need a check even if nothing is written
     */
    write(drafts: Draft[], options: Options, mayBeOld?: boolean): Promise<boolean>;
    /** The round ends without a write. */
    release(): Promise<void>;
    /**
     * The error of a call whose time is over.
     * @param {(changed: number[]) => string} describe names the keys at these positions
     * @param {number} timeoutMs
     */
    gaveUp(describe: (changed: number[]) => string, timeoutMs: number): import("../index.js", { with: { "resolution-mode": "import" } }).NotApplied;
}
