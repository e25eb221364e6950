export { Pipelines };
export type Stream = import("node:http2").ClientHttp2Stream;
export type Limit = import("./waiting.cjs").Limit;
export type Outcome = {
    response?: any;
    failure?: any;
} | undefined;
export type Waiting = {
    field: string;
    /**
     * its `TaggedRequest`
     */
    text: string;
    limit: Limit;
    resolve: (outcome: Outcome) => void;
    reject: (error: unknown) => void;
};
/** The pipelines of one connection. */
declare class Pipelines {
    #private;
    /** @param {() => Stream} open starts a request to `Map/Pipeline` */
    constructor(open: () => Stream);
    /**
     * Sends a call with the others of this turn. Returns nothing if it needs a request of its own.
     * @param {string} method
     * @param {string} request
     * @param {number} serverMs
     * @param {Limit} limit
     */
    call(method: string, request: string, serverMs: number, limit: Limit): Promise<Outcome> | undefined;
    /** Lets the streams end, which a connection that is closing waits for. Later calls are sent alone. */
    end(): void;
    /** Whether the server has responded to a request that has not ended. */
    get isAccepted(): boolean;
    /** Finds out whether the server accepts a stream. */
    probe(): void;
}
