export { KeyTurns };
declare class KeyTurns {
    #private;
    /** How many keys are in use. */
    get size(): number;
    /**
     * Runs an action when the earlier ones for its keys have ended.
     * @template T
     * @param {string} map
     * @param {string[]} keys as they are stored, each once
     * @param {{ timeoutMs: number, signal?: AbortSignal }} options
     * @param {(leftMs: number) => Promise<T>} action `leftMs`: the timeout, less the time that it has waited while no server answered
     */
    run<T>(map: string, keys: string[], { timeoutMs, signal }: {
        timeoutMs: number;
        signal?: AbortSignal;
    }, action: (leftMs: number) => Promise<T>): Promise<T>;
    /** A server has answered a transaction, so the calls that wait keep waiting. */
    answered(): void;
}
