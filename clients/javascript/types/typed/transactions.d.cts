export { Call };
import { Limit } from "../waiting.cjs";
import { Attempt } from "./attempt.cjs";
export type Place = import("./draft.cjs").Place;
export type Options = import("../client.cjs").CallOptions & {
    timeoutMs: number;
};
export type Span = import("./listing.cjs").Span;
export type Draft = import("./draft.cjs").Draft;
export type Body<R> = (attempt: Attempt) => {
    result: R;
    drafts: Draft[];
} | Promise<{
    result: R;
    drafts: Draft[];
}>;
export type Fence = {
    place: Place;
    /**
     * The revision that its key must have.
     */
    token: bigint;
    /**
     * It stops when the lock is lost or released.
     */
    tenure: Limit;
    /**
     * Notices a loss for which the timers are late.
     */
    isLost: () => boolean;
    lose: () => void;
};
/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("../client.cjs").CallOptions & { timeoutMs: number }} Options */
/** @typedef {import("./listing.cjs").Span} Span */
/** @typedef {import("./draft.cjs").Draft} Draft */
/** Runs the function once. @template R @typedef {(attempt: Attempt) => { result: R, drafts: Draft[] } | Promise<{ result: R, drafts: Draft[] }>} Body */
/**
 * The lock under which a call runs.
 * @typedef {object} Fence
 * @property {Place} place
 * @property {bigint} token The revision that its key must have.
 * @property {Limit} tenure It stops when the lock is lost or released.
 * @property {() => boolean} isLost Notices a loss for which the timers are late.
 * @property {() => void} lose
 */
declare class Call {
    #private;
    /**
     * Runs a function that reads its keys as it goes.
     * @template R
     * @param {import("./store.cjs").Requests} calls
     * @param {Options} options
     * @param {Fence | undefined} fence
     * @param {(attempt: Attempt) => R} change
     */
    static run<R>(calls: import("./store.cjs").Requests, options: Options, fence: Fence | undefined, change: (attempt: Attempt) => R): Promise<Awaited<R>>;
    /**
     * Runs a synchronous function on keys of one map, once the earlier calls of the client for these keys have ended.
     * @template R
     * @param {import("./store.cjs").Requests} calls
     * @param {Options} options
     * @param {import("./attempt.cjs").Located[]} keys each once
     * @param {(slots: import("./slot.cjs").Slot[]) => R} change
     */
    static runNamed<R>(calls: import("./store.cjs").Requests, options: Options, keys: import("./attempt.cjs").Located[], change: (slots: import("./slot.cjs").Slot[]) => R): Promise<R>;
    /** @param {import("./store.cjs").Requests} calls @param {Options} options @param {number} leftMs of the timeout @param {Fence} [fence] */
    constructor(calls: import("./store.cjs").Requests, options: Options, leftMs: number, fence?: Fence);
}
