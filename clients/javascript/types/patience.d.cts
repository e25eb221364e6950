export { Patience };
export type Limit = import("./waiting.cjs").Limit;
/** @typedef {import("./waiting.cjs").Limit} Limit */
/**
 * A call waits without limit as long as the servers answer the calls before it.
 *
 * A program that starts tens of thousands of calls at once is busy for seconds, and reads no answer meanwhile. That time does not count.
 */
declare class Patience {
    #private;
    /** @param {string} others what the calls wait for, as their error says */
    constructor(others: string);
    /**
     * Waits for a turn, and stops the limit if no server answers for `timeoutMs`. Returns how much of that time is left.
     * @param {Promise<unknown>} turn which fails when the limit is stopped
     * @param {number} timeoutMs
     * @param {Limit} limit
     */
    wait(turn: Promise<unknown>, timeoutMs: number, limit: Limit): Promise<number>;
    /** A server has answered a call. */
    answered(): void;
}
