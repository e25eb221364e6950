export { Limit };
export { Notifier };
export { stopOnAbort };
import { Failed } from "./attempts.cjs";
/**
 * A time limit for what is waited for. It can also be stopped earlier.
 *
 * It is no `AbortSignal`, because that searches its listeners one by one, and thousands of calls can wait at the same time.
 */
declare class Limit {
    #private;
    /**
     * @param {number} timeoutMs `Infinity`: it can only be stopped
     * @param {import("./attempts.cjs").Next} next what follows when the time is over
     * @param {Limit} [outer] a limit that ends this one, too
     */
    constructor(timeoutMs: number, next: import("./attempts.cjs").Next, outer?: Limit);
    /** Keeps the process running until `end`. Nothing else in this package does. */
    hold(): this;
    /** Starts the time again. That of an outer limit keeps running. */
    restart(): void;
    /** @param {Failed} why */
    stop(why: Failed): void;
    /** Throws if the limit is over. */
    check(): void;
    /** Calls the listener when the limit is over, and returns what takes it back. @param {(why: Failed) => void} listener */
    onStop(listener: (why: Failed) => void): () => void;
    /**
     * Settles like `promise`, or rejects when the limit is over.
     * @template T
     * @param {Promise<T>} promise
     * @returns {Promise<T>}
     */
    wait<T>(promise: Promise<T>): Promise<T>;
    end(): void;
}
/**
 * Stops the limit when the signal aborts, and returns what takes it back.
 * @param {Limit} limit
 * @param {AbortSignal} signal
 */
declare function stopOnAbort(limit: Limit, signal: AbortSignal): () => void;
/** Wakes all who wait for a change. */
declare class Notifier {
    #private;
    /** Resolves at the next `notify`. @returns {Promise<void>} */
    next(): Promise<void>;
    notify(): void;
}
