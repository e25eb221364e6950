export { AsyncFunction };
export { CODE };
export { outsideTransaction };
export { refuseInTransactions };
export { runSynchronous };
export type Run = {
    owner: object;
    isOver: boolean;
    outer: Run | undefined;
};
/** Marks a synchronous function while it runs. @template T, R @param {object | undefined} owner @param {(argument: T) => R} change @param {T} argument */
declare function runSynchronous<T, R>(owner: object | undefined, change: (argument: T) => R, argument: T): R;
/** Marks the async function of one attempt, and the tasks that it starts, until it ends. */
declare class AsyncFunction {
    #private;
    /** @template R @param {object} owner @param {() => R} change */
    run<R>(owner: object, change: () => R): Promise<R>;
    /** Removes the mark. The transaction also calls this after a timeout, because its function may never return. */
    end(): void;
}
/** The code of the errors for calls that a function must not make. */
declare const CODE = "RAFTMAP_TRANSACTION";
/**
 * Wraps methods, so that they throw inside a transaction of their own client. They throw at once, because a function that does not await
 * the call would miss a rejection, and commit.
 * @template {object} T
 * @param {T} prototype
 * @param {string} name what the manual calls such an object
 * @param {(object: T) => object} ownerOf
 * @param {{ [Method in keyof T]?: string }} replacements what to use instead of each method
 */
declare function refuseInTransactions<T extends object>(prototype: T, name: string, ownerOf: (object: T) => object, replacements: { [Method in keyof T]?: string; }): void;
/**
 * Runs an action whose calls are meant to be no part of the surrounding update or transaction. They take effect at once, stay if the
 * transaction fails, and are repeated each time its function runs.
 *
 * Without it, such a call throws an `Error` with the code `RAFTMAP_TRANSACTION`, before it sends anything. So does a call of a task that the
 * function has started, until the function ends.
 * @template R
 * @param {() => R} action
 * @returns {R}
 */
declare function outsideTransaction<R>(action: () => R): R;
