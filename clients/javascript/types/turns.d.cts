export { Turns };
export type Limit = import("./waiting.cjs").Limit;
/** @typedef {import("./waiting.cjs").Limit} Limit */
/** The time of a call begins with its turn. To wait for that has no limit as long as the servers answer other calls. */
declare class Turns {
    #private;
    /** What a call with a request of so many bytes takes up. @param {number} bytes */
    share(bytes: number): number;
    /** Takes a turn if nobody waits for one. @param {number} share */
    takeAtOnce(share: number): boolean;
    /**
     * Waits for a turn.
     * @param {number} share
     * @param {number} timeoutMs
     * @param {Limit} limit
     */
    take(share: number, timeoutMs: number, limit: Limit): Promise<number>;
    /** @param {number} share */
    end(share: number): void;
    /** A server has answered a call. */
    answered(): void;
}
