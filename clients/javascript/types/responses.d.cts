export { Responses };
import { Failed } from "./attempts.cjs";
declare class Responses {
    #private;
    /**
     * @param {import("node:http2").ClientHttp2Stream} stream
     * @param {boolean} isPaced Whether the server sends only what was requested. Otherwise, only flow control keeps it from sending more.
     * @param {(error: any, otherwise: string) => Failed} refusal makes a failure of an error of Connect
     */
    constructor(stream: import("node:http2").ClientHttp2Stream, isPaced: boolean, refusal: (error: any, otherwise: string) => Failed);
    /** Sends a further request. If the stream has ended, `next` says why. @param {string} message */
    send(message: string): void;
    /** The next message. @param {() => void} [onPiece] called when a part of it arrives @returns {Promise<any>} */
    next(onPiece?: () => void): Promise<any>;
    close(): void;
}
