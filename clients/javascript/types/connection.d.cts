export { Connection };
import { Limit } from "./waiting.cjs";
declare class Connection {
    #private;
    home: import("./home.cjs").Home;
    server: string;
    /**
     * Starts to connect. Requests can be sent at once.
     * @param {string} server
     * @param {import("./credentials.cjs").Secrets | undefined} credentials
     * @param {import("./home.cjs").Home} home the only cluster for which it carries requests
     * @param {import("./lookup.cjs").Lookups} lookups
     * @param {() => void} onLost called when no further request can be sent
     */
    constructor(server: string, credentials: import("./credentials.cjs").Secrets | undefined, home: import("./home.cjs").Home, lookups: import("./lookup.cjs").Lookups, onLost: () => void);
    /** Whether requests can be sent. */
    get isOpen(): boolean;
    /** Whether it is known that no proxy holds back a request until its end. */
    get isDuplex(): boolean;
    /** Whether nothing is left of it. */
    get isDestroyed(): boolean;
    /** Asks the server for its cluster and the members. @param {number} timeoutMs */
    greet(timeoutMs: number): Promise<{
        response: import("./servers.cjs").Members;
        seen: {
            server: string;
            mark: {
                identity: string;
                name: string;
            };
            members: string[];
        };
    }>;
    /**
     * Sends a request and returns the response.
     * @param {string} method such as `Map/Get`
     * @param {string} message
     * @param {number} timeoutMs
     * @param {Limit} [outer]
     * @param {(headers: import("node:http2").IncomingHttpHeaders) => void} [onHeaders]
     * @returns {Promise<any>}
     */
    call(method: string, message: string, timeoutMs: number, outer?: Limit, onHeaders?: (headers: import("node:http2").IncomingHttpHeaders) => void): Promise<any>;
    /**
     * Does the same, in one message with the other calls of this turn of the event loop if that is possible.
     * @param {string} method
     * @param {string} message
     * @param {number} timeoutMs
     * @param {Limit} outer
     * @returns {Promise<any>}
     */
    callTogether(method: string, message: string, timeoutMs: number, outer: Limit): Promise<any>;
    /**
     * Does the same with a request that waits at the server.
     * @param {string} method
     * @param {string} message
     * @param {number} timeoutMs
     * @param {Limit} [outer]
     * @returns {Promise<any>}
     */
    callWaiting(method: string, message: string, timeoutMs: number, outer?: Limit): Promise<any>;
    /**
     * Sends a request whose response is a stream of messages.
     * @param {string} method
     * @param {string} message
     * @param {boolean} isPaced whether each further message needs a further request
     * @param {number} timeoutMs for the first message
     */
    stream(method: string, message: string, isPaced: boolean, timeoutMs: number): {
        /** The next message. @param {Limit} limit @param {() => void} [onPiece] called when a part of it arrives */
        next: (limit: Limit, onPiece?: () => void) => Promise<any>;
        send: (/** @type {string} */ further: string) => void;
        close: () => void;
    };
    /** Ends the connection once its requests have their responses, which can say that a write was not applied. */
    retire(): void;
    /** Ends the connection and the requests on it. @param {Error} [error] */
    close(error?: Error): void;
}
