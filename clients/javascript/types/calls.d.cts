export { Calls };
export type CallOptions = import("./typed/store.cjs").RequestOptions;
export type Message = import("./runner.cjs").Message;
declare class Calls {
    #private;
    /**
     * @param {import("./runner.cjs").Runner} runner
     * @param {string} [map] Empty: the default map.
     * @param {Calls} [owner] Whose connections these are. By default, its own.
     */
    constructor(runner: import("./runner.cjs").Runner, map?: string, owner?: Calls);
    /** The calls to another map of the cluster. They share all but their end; sessions, too, belong to the cluster. @param {string} name */
    ofMap(name: string): Calls;
    /** The same, but they also end together. @param {string} name @returns {Calls} */
    inMap(name: string): Calls;
    /** The same calls, but they do not wait for their turn: a lock would be lost meanwhile. @returns {Calls} */
    get atOnce(): Calls;
    /** Calls on behalf of several clients that share the connections, which do not end with any one of them. @returns {Calls} */
    get shared(): Calls;
    /** Lets the signal and `close` stop a limit, and returns what takes that back. @param {import("./waiting.cjs").Limit} limit @param {CallOptions} options */
    enter(limit: import("./waiting.cjs").Limit, options: CallOptions): () => void;
    get map(): string;
    /** That of a call which names none. */
    get timeoutMs(): number;
    get keyQueues(): import("./typed/key-queues.cjs").KeyQueues;
    get isClosed(): boolean;
    close(): void;
    /** The answer to a request for nothing. @template T @param {T} answer @returns {Promise<T>} */
    answer<T>(answer: T): Promise<T>;
    /** A read of the cluster, not of one map. @param {string} method @param {CallOptions} options */
    readCluster(method: string, options: CallOptions): Promise<any>;
    /**
     * @param {string} method
     * @param {Message} message
     * @param {CallOptions} options
     */
    read(method: string, message: Message, options: CallOptions): Promise<any>;
    /**
     * A read of the cluster whose attempts send different messages.
     * @template T
     * @param {string} method
     * @param {(send: (message: Message) => Promise<any>) => Promise<T>} attempt
     * @param {CallOptions} options
     */
    readAnew<T>(method: string, attempt: (send: (message: Message) => Promise<any>) => Promise<T>, options: CallOptions): Promise<T>;
    /**
     * Reads one key. The usual request is built as text, because `JSON.stringify` would take a seventh of the time of the call.
     * @param {string} key in base64
     * @param {import("./client.cjs").ReadOptions} options
     */
    get(key: string, options: import("./client.cjs").ReadOptions): Promise<any>;
    /**
     * Writes in a session, so that the servers apply the write once, however often it is sent.
     * @param {string} method
     * @param {Message} request
     * @param {CallOptions} options
     */
    write(method: string, request: Message, options: CallOptions): Promise<any>;
    /** @param {import("./loop.cjs").ScanMessage} message @param {import("./client.cjs").ScanOptions} options */
    loop(message: import("./loop.cjs").ScanMessage, options: import("./client.cjs").ScanOptions): import("./scan.cjs").Cursor;
    /** @param {Message} message @param {CallOptions} options */
    allPages(message: Message, options: CallOptions): Promise<any[]>;
    /** Counts the keys of a range. @param {import("./client.cjs").ReadOptions} options @param {import("./data.cjs").Range} [range] */
    count(options: import("./client.cjs").ReadOptions, range?: import("./data.cjs").Range): Promise<number>;
    /**
     * Reads pages of a watch, at one server as long as that works.
     * @returns {(message: Message, options: CallOptions) => Promise<{ page: any, isSlow: boolean }>}
     *   `isSlow`: there is no page, but the server is there: it takes longer.
     */
    watcher(): (message: Message, options: CallOptions) => Promise<{
        page: any;
        isSlow: boolean;
    }>;
}
