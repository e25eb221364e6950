export { Caller };
export { GRACE_MS };
import { Failed, TIMEOUT_MAX } from "../attempts.cjs";
/** A request that ends at the same time as its caller fails first, because its error tells more. */
declare const GRACE_MS = 25;
export type Update = {
    apply: (stored: import("../data.cjs").Bytes | undefined) => {
        bytes: import("../data.cjs").Bytes;
        value: any;
    };
    /**
     * its key, for errors
     */
    describe: () => string;
    /**
     * those of its own client
     */
    calls: import("./store.cjs").Requests;
    options: import("../client.cjs").PutOptions & {
        timeoutMs: number;
    };
};
/**
 * @typedef {object} Update
 * @property {(stored: import("../data.cjs").Bytes | undefined) => { bytes: import("../data.cjs").Bytes, value: any }} apply
 * @property {() => string} describe its key, for errors
 * @property {import("./store.cjs").Requests} calls those of its own client
 * @property {import("../client.cjs").PutOptions & { timeoutMs: number }} options
 */
declare class Caller {
    #private;
    update: Update;
    deadline: number;
    result: Promise<any>;
    isOver: boolean;
    /** What its function has returned or thrown in this round. @type {{ value: unknown } | { error: unknown } | undefined} */
    outcome: {
        value: unknown;
    } | {
        error: unknown;
    } | undefined;
    /** Why it has to end as soon as its commit has. @type {Failed | undefined} */
    stopped: Failed | undefined;
    /**
     * @param {Update} update
     * @param {() => number} now the clock of its batch
     * @param {(caller: Caller, why: Failed) => void} onStop called when its time is over, its signal aborts, or its client is closed
     */
    constructor(update: Update, now: () => number, onStop: (caller: Caller, why: Failed) => void);
    start(): void;
    /** Whether the current commit has its change. */
    get isWritten(): boolean;
    /** Runs the function, and returns the new value unless it fails. @param {import("../data.cjs").Bytes | undefined} stored */
    run(stored: import("../data.cjs").Bytes | undefined): Buffer<ArrayBuffer> | undefined;
    /** Sets when its time is over, by the clock of its batch. @param {number} time */
    waitUntil(time: number): void;
    /** @param {{ value: unknown } | { error: unknown }} outcome */
    end(outcome: {
        value: unknown;
    } | {
        error: unknown;
    }): void;
}
