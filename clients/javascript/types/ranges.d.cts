export { Ranges };
export type CallOptions = import("./client.cjs").CallOptions;
export type Connection = import("./connection.cjs").Connection;
export type Call = import("./runner.cjs").Call;
export type Message = import("./runner.cjs").Message;
export type Opened = {
    stream: ReturnType<Connection["stream"]>;
    first: any;
    isPaced: boolean;
};
/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./connection.cjs").Connection} Connection */
/** @typedef {import("./runner.cjs").Call} Call */
/** @typedef {import("./runner.cjs").Message} Message */
/**
 * A stream with its first message.
 * @typedef {{ stream: ReturnType<Connection["stream"]>, first: any, isPaced: boolean }} Opened
 */
declare class Ranges {
    #private;
    /** @param {import("./runner.cjs").Runner} runner @param {import("./runner.cjs").Scope} scope */
    constructor(runner: import("./runner.cjs").Runner, scope: import("./runner.cjs").Scope);
    /**
     * Starts a loop, which reads at the pace of its caller.
     * @param {import("./loop.cjs").ScanMessage} message
     * @param {import("./client.cjs").ScanOptions} options
     * @returns {import("./scan.cjs").Cursor}
     */
    loop(message: import("./loop.cjs").ScanMessage, options: import("./client.cjs").ScanOptions): import("./scan.cjs").Cursor;
    /**
     * All pages of a scan. If it fails, it starts again at another server.
     * @param {Message} message
     * @param {CallOptions} options
     * @param {Pick<import("./runner.cjs").Kind, "isAtOnce">} kind
     */
    all(message: Message, options: CallOptions, kind: Pick<import("./runner.cjs").Kind, "isAtOnce">): Promise<any[]>;
    /** The number of keys in a range. @param {import("./loop.cjs").ScanMessage} message @param {CallOptions} options */
    count(message: import("./loop.cjs").ScanMessage, options: CallOptions): Promise<number>;
}
