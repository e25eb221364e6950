export { ClusterTime };
declare class ClusterTime {
    #private;
    /** @param {() => Promise<{ clusterTimeMs?: string }>} ask */
    constructor(ask: () => Promise<{
        clusterTimeMs?: string;
    }>);
    /** In milliseconds since 1970. */
    get nowMs(): number;
    /** A server has confirmed the copy. @param {number} timeMs @param {boolean} isReset */
    confirm(timeMs: number, isReset: boolean): void;
    /** Asks for the time, if that is due. Never rejects. */
    refresh(): Promise<void>;
}
