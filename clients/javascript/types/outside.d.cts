export { AsyncFunction };
export { outsideTransaction };
export { runSynchronous };
export { warnInTransactions };
export type Run = {
    owner: object;
    isOver: boolean;
    outer: Run | undefined;
};
/** @template T, R @param {object | undefined} owner @param {(argument: T) => R} change @param {T} argument */
declare function runSynchronous<T, R>(owner: object | undefined, change: (argument: T) => R, argument: T): R;
/** Marks the async function of one attempt, and the tasks that it starts, until it ends. */
declare class AsyncFunction {
    #private;
    /** @template R @param {object} owner @param {() => R} change */
    run<R>(owner: object, change: () => R): Promise<R>;
    /** A function that has outlasted its call may never return. */
    end(): void;
}
/**
 * Lets methods warn, once for each place, if the function of one of their owner's transactions calls them.
 * @template {object} T
 * @param {T} prototype
 * @param {string} name what the manual calls such an object
 * @param {(object: T) => object} ownerOf
 * @param {{ [Method in keyof T]?: string }} replacements what to use instead of each method
 */
declare function warnInTransactions<T extends object>(prototype: T, name: string, ownerOf: (object: T) => object, replacements: { [Method in keyof T]?: string; }): void;
/**
 * Runs an action whose calls are meant to be no part of the surrounding update or transaction, so that they cause no warning. They take
 * effect at once, stay if the transaction fails, and are repeated each time its function runs.
 *
 * Other such calls cause a warning with the code `RAFTMAP_TRANSACTION`, once for each place.
 * @template R
 * @param {() => R} action
 * @returns {R}
 */
declare function outsideTransaction<R>(action: () => R): R;
