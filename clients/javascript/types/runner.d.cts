export { Runner };
export { Scope };
import { Attempts, Failed } from "./attempts.cjs";
import { Network } from "./network.cjs";
import { Sessions } from "./sessions.cjs";
import { KeyQueues } from "./typed/key-queues.cjs";
import { Limit, stopOnAbort } from "./waiting.cjs";
export type RequestOptions = import("./typed/store.cjs").RequestOptions;
export type Connection = import("./connection.cjs").Connection;
export type Message = {
    consistency?: string;
    minRevision?: string;
    waitMs?: number;
    text?: string;
    [field: string]: unknown;
};
export type Call = {
    attempts: Attempts;
    limit: Limit;
};
export type Kind = {
    isWrite: boolean;
    bytes: number;
    waitMs?: number;
    isAtOnce?: boolean;
};
/** @typedef {import("./typed/store.cjs").RequestOptions} RequestOptions */
/** @typedef {import("./connection.cjs").Connection} Connection */
/**
 * A request of map.proto in JSON. With `waitMs`, the server can take so long to answer. With `text`, it is already encoded.
 * @typedef {{ consistency?: string, minRevision?: string, waitMs?: number, text?: string, [field: string]: unknown }} Message
 */
/** @typedef {{ attempts: Attempts, limit: Limit }} Call */
/**
 * `isAtOnce`: the call cannot wait for its turn.
 * @typedef {{ isWrite: boolean, bytes: number, waitMs?: number, isAtOnce?: boolean }} Kind
 */
/** The calls that end together: those of one client. */
declare class Scope {
    #private;
    isClosed: boolean;
    /** @param {Limit} limit */
    add(limit: Limit): import("./list.cjs").Item<Limit>;
    /** @param {import("./list.cjs").Item<Limit>} item */
    delete(item: import("./list.cjs").Item<Limit>): void;
    close(): void;
}
declare class Runner {
    #private;
    network: Network;
    defaults: {
        timeoutMs: number;
        attemptTimeoutMs: number;
    };
    sessions: Sessions;
    /**
     * Sessions for writes that wait at their server, and hold back those after them. Each is for one write at a time; these are free, the
     * last one that was used at the end.
     * @type {Sessions[]}
     */
    waiting: Sessions[];
    keyQueues: KeyQueues;
    /** The servers at which loops use `Map/Scan`, and until when. @type {Map<string, number>} */
    unpacedUntil: Map<string, number>;
    /** The loops that are open. @type {Set<import("./loop.cjs").Loop>} */
    loops: Set<import("./loop.cjs").Loop>;
    /**
     * @param {string[]} endpoints
     * @param {{ credentials: import("./credentials.cjs").Secrets | undefined, discover: boolean, timeoutMs: number,
     *   attemptTimeoutMs: number }} options
     */
    constructor(endpoints: string[], { credentials, discover, timeoutMs, attemptTimeoutMs }: {
        credentials: import("./credentials.cjs").Secrets | undefined;
        discover: boolean;
        timeoutMs: number;
        attemptTimeoutMs: number;
    });
    newSessions(): Sessions;
    get isClosed(): boolean;
    close(): void;
    /**
     * Makes attempts until one succeeds or the call has to end. One that can wait at its server has so much more time, and does not take up
     * room: perhaps it waits for another call.
     * @template T
     * @param {Scope} scope
     * @param {RequestOptions} options
     * @param {Kind} kind
     * @param {(call: Call) => Promise<T>} attempt
     * @returns {Promise<T>}
     */
    run<T>(scope: Scope, options: RequestOptions, { isWrite, bytes, waitMs, isAtOnce }: Kind, attempt: (call: Call) => Promise<T>): Promise<T>;
    /**
     * Lets the signal and `close` stop a limit, and returns what takes that back.
     * @param {Scope} scope
     * @param {RequestOptions} options
     * @param {Limit} limit
     */
    enter(scope: Scope, { signal, within }: RequestOptions, limit: Limit): () => void;
    /** One attempt at one server. @param {Call} call @param {string} method @param {Message} message */
    ask(call: Call, method: string, message: Message): Promise<any>;
    /** @param {Connection} connection @param {Call} call @param {string} method @param {Message} message */
    askAt(connection: Connection, { attempts, limit }: Call, method: string, message: Message): Promise<any>;
}
