export { Lock };
export { take };
export type CallOptions = import("./client.cjs").CallOptions;
export type Requests = import("./typed/store.cjs").Requests;
export type Data = import("./data.cjs").Data;
export type Held = {
    key: Data;
    token: bigint;
    ttlMs: number;
};
export type OwnLockOptions = {
    /**
     * After how many milliseconds others can take the lock if this program fails: 15,000 by default.
     */
    ttlMs?: number;
    /**
     * What the key holds meanwhile, for others to read. By default, a random number.
     */
    value?: Data;
    /**
     * How long to wait for the lock if it is not free. Without it, there is no limit; 0: do not wait.
     */
    waitMs?: number;
};
export type LockOptions = CallOptions & OwnLockOptions;
/**
 * @typedef {object} OwnLockOptions
 * @property {number} [ttlMs] After how many milliseconds others can take the lock if this program fails: 15,000 by default.
 * @property {Data} [value] What the key holds meanwhile, for others to read. By default, a random number.
 * @property {number} [waitMs] How long to wait for the lock if it is not free. Without it, there is no limit; 0: do not wait.
 * @typedef {CallOptions & OwnLockOptions} LockOptions
 */
/**
 * Takes a lock once it is free.
 * @param {Requests} calls
 * @param {Data} key
 * @param {LockOptions} options
 */
declare function take(calls: Requests, key: Data, { ttlMs, value, waitMs, ...options }: LockOptions): Promise<Lock>;
/**
 * A lock that this program holds. The client renews it three times within its `ttlMs`, until it is released or lost.
 *
 * It does not keep the process running. If that ends without a release, others can take the lock once it has expired.
 */
declare class Lock {
    #private;
    /** @param {Requests} calls @param {Held} held @param {number} renewedAt */
    constructor(calls: Requests, held: Held, renewedAt: number);
    /** The key that is the lock. */
    get key(): import("./data.cjs").Data;
    /**
     * The fencing token: a number that rises with each holder. Send it with each request to the system that the lock protects. That system
     * should refuse an older token after a newer one, because a paused program may not know yet that it has lost the lock.
     */
    get token(): bigint;
    /**
     * Aborts when the lock is lost, or may be: when no renewal has succeeded for two thirds of its `ttlMs`. Pass it to the work
     * that needs the lock. A release aborts it only if it finds the lock lost.
     * @returns {AbortSignal}
     */
    get lost(): AbortSignal;
    /** Whether the lock is lost, or may be. */
    get isLost(): boolean;
    /**
     * @template R
     * @overload
     * @param {(tx: import("./typed/tx.cjs").Transaction) => R} change
     * @param {CallOptions} [options]
     * @returns {Promise<Awaited<R>>}
     */
    /**
     * @overload
     * @param {import("./data.cjs").Operation[]} then
     * @param {CallOptions} [options]
     * @returns {Promise<import("./client.cjs").TransactionResult>}
     */
    /**
     * Runs a function like `client.transact`, or runs operations, but only while the lock is held.
     *
     * If the lock is lost, nothing is written. With a function, the call then fails with `NotApplied`. With operations, `succeeded` is `false`.
     * @param {any[]} given
     * @returns {Promise<unknown>}
     */
    transact<R>(change: (tx: import("./typed/tx.cjs").Transaction) => R, options?: CallOptions): Promise<Awaited<R>>;
    /**
     * @template R
     * @overload
     * @param {(tx: import("./typed/tx.cjs").Transaction) => R} change
     * @param {CallOptions} [options]
     * @returns {Promise<Awaited<R>>}
     */
    /**
     * @overload
     * @param {import("./data.cjs").Operation[]} then
     * @param {CallOptions} [options]
     * @returns {Promise<import("./client.cjs").TransactionResult>}
     */
    /**
     * Runs a function like `client.transact`, or runs operations, but only while the lock is held.
     *
     * If the lock is lost, nothing is written. With a function, the call then fails with `NotApplied`. With operations, `succeeded` is `false`.
     * @param {any[]} given
     * @returns {Promise<unknown>}
     */
    transact(then: import("./data.cjs").Operation[], options?: CallOptions): Promise<import("./client.cjs").TransactionResult>;
    /**
     * Lets others have the lock at once, even if the signal has aborted.
     *
     * If the lock was lost and your program has not seen that, the call fails with `NotApplied`, once: others may have held the lock while it
     * worked. It has seen the loss if it has read `isLost`, `lost` or the state of that signal since then, if the signal has called a listener, or
     * if `transact` has reported the loss.
     * @param {CallOptions} [options]
     */
    release(options?: CallOptions): Promise<void>;
    /** Returns the key, the token and `isLost` for `JSON.stringify`. */
    toJSON(): {
        token: string | number;
        isLost: boolean;
    };
    /**
     * Releases the lock at the end of a block with `await using`. If no server responds, it expires. A loss fails the block as it fails `release`;
     * if the block has thrown, too, its error is `suppressed` in a `SuppressedError`.
     */
    [Symbol.asyncDispose](): Promise<void>;
}
