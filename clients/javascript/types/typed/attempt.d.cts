export { Attempt };
import { Objects, Slot } from "./slot.cjs";
export type Place = import("./draft.cjs").Place;
export type Typed = import("./slot.cjs").Typed;
export type Located = {
    place: Place;
    typed: Typed;
};
export type State = {
    snapshot: import("./snapshot.cjs").Snapshot;
    /**
     * By the name of the place.
     */
    slots: ReadonlyMap<string, Slot>;
    /**
     * Creates it if necessary.
     */
    slot: (place: Place, typed: Typed) => Slot;
};
declare class Attempt {
    #private;
    /** @param {import("./snapshot.cjs").Snapshot} snapshot */
    constructor(snapshot: import("./snapshot.cjs").Snapshot);
    /** The keys that the function has used so far, without those that it has only listed: these can exceed any request. */
    get namedSlots(): Slot[];
    /**
     * Runs the function, and returns its result and its changes.
     * @template R
     * @param {() => R} change
     */
    run<R>(change: () => R): Promise<{
        result: Awaited<R>;
        drafts: import("./draft.cjs").Draft[];
    }>;
    /**
     * Like `run`, for a synchronous function whose keys are read already. It finishes the slots whose values it may have changed in place.
     * @template R
     * @param {Located[]} keys
     * @param {(slots: Slot[]) => R} change
     */
    runNamed<R>(keys: Located[], change: (slots: Slot[]) => R): {
        result: R;
        drafts: import("./draft.cjs").Draft[];
    };
    /** Dooms the attempt, and returns the first reason for that. @param {unknown} error */
    fail(error: unknown): unknown;
    /** Throws if the function has ended, and its changes were taken. */
    checkInUse(): void;
    /** Runs a step once the key is read, and the steps before it have run. @template T @param {Place} place @param {Typed} typed @param {(slot: Slot) => T} step */
    read<T>(place: Place, typed: Typed, step: (slot: Slot) => T): Promise<T>;
    /** Runs a step at once, unless the key is being read, or it has to wait for a move or a range. @param {Place} place @param {Typed} typed @param {(slot: Slot) => void} step */
    write(place: Place, typed: Typed, step: (slot: Slot) => void): void;
    /** Returns whether the source exists. @param {Located} source @param {Located} target */
    move(source: Located, target: Located): Promise<boolean>;
    /** Runs a step on a range, after all steps before it. @template T @param {(state: State) => Promise<T>} step */
    inRange<T>(step: (state: State) => Promise<T>): Promise<T>;
    /** Dooms the attempt if its function returns before this loop has ended. @param {() => Promise<void>} loop */
    requireAwaited(loop: () => Promise<void>): Promise<void>;
    /**
     * The promise that the function gets for a step, which it may never await. If the attempt is doomed after the function has returned,
     * that promise stays pending: an error would end an async function that nobody awaits, and with it the process.
     * @template T
     * @param {Promise<T>} step
     * @returns {Promise<T>}
     */
    handOut<T>(step: Promise<T>): Promise<T>;
}
