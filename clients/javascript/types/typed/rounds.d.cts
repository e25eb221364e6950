export { Rounds };
import { Draft } from "./draft.cjs";
export type Options = import("./store.cjs").RequestOptions & {
    timeoutMs: number;
};
/** @typedef {import("./store.cjs").RequestOptions & { timeoutMs: number }} Options */
declare class Rounds {
    #private;
    /** These two count from the last successful commit. */
    conflicts: number;
    /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place} place */
    constructor(calls: import("./store.cjs").Requests, place: import("./draft.cjs").Place);
    /** Begins a round. @param {Options} options */
    read(options: Options): Promise<Draft>;
    /**
     * Writes the change unless there is a conflict, and returns whether it did.
     * @param {Draft} draft
     * @param {Options} options
     * @param {boolean} mayBeOld whether a caller came after the read, so that the entry needs a check even if nothing is written
     */
    write(draft: Draft, options: Options, mayBeOld: boolean): Promise<boolean>;
    /** Ends a round without a write. */
    release(): Promise<void>;
    /** The error of a call whose time is over. @param {string} key as messages name it @param {number} timeoutMs */
    gaveUp(key: string, timeoutMs: number): import("../index.js", { with: { "resolution-mode": "import" } }).NotApplied;
}
