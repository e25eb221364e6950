export { ClusterTime };
declare class ClusterTime {
    #private;
    /** @param {() => Promise<{ timeMs?: string }>} ask */
    constructor(ask: () => Promise<{
        timeMs?: string;
    }>);
    /** In milliseconds since 1970. */
    get nowMs(): number;
    /** A server has confirmed the copy. @param {number} timeMs @param {boolean} isReset */
    confirm(timeMs: number, isReset: boolean): void;
    /** Asks for the time, if that is due. Never rejects. */
    refresh(): Promise<void>;
}
