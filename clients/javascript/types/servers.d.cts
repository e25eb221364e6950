export { isOtherCluster };
export { refuseOldServer };
export { Servers };
import { Failed } from "./attempts.cjs";
export type Member = {
    id: string;
    clientAddress?: string;
    leader?: boolean;
    /**
     * Only the server that responds has one.
     */
    version?: string;
};
export type Members = {
    term?: string;
    membershipIndex?: string;
    clusterId?: string;
    members?: Member[];
};
/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} [clientAddress]
 * @property {boolean} [leader]
 * @property {string} [version] Only the server that responds has one.
 */
/**
 * The response to `Members`, in which numbers are text.
 * @typedef {object} Members
 * @property {string} [term]
 * @property {string} [membershipIndex]
 * @property {string} [clusterId]
 * @property {Member[]} [members]
 */
/**
 * Throws for a server that is older than 0.5.0. Such a server skips the fields that it does not know, and leaves out some that this client
 * relies on: without the cluster's time, a mirror would return expired entries.
 * @param {Members} response
 */
declare function refuseOldServer({ members }: Members): void;
declare class Servers {
    #private;
    /** Whether the cluster is known to consist of one server. */
    hasOneMember: boolean;
    /**
     * @param {string[]} given the addresses that the client starts with
     * @param {{ discover?: boolean, turn?: number }} [options] `discover`: whether to use the members' own addresses; `turn`: which
     *   server is asked first
     */
    constructor(given: string[], { discover, turn }?: {
        discover?: boolean;
        turn?: number;
    });
    refreshSoon(): void;
    /** Learns from a response to `Members`. Older information changes nothing. @param {Members} response */
    adopt({ term, membershipIndex, members }: Members): void;
    /** @param {string} address */
    connecting(address: string): void;
    /** @param {string} address */
    connected(address: string): void;
    /** It was not possible to connect. @param {string} address @param {Failed} failed @param {number} now */
    notConnected(address: string, failed: Failed, now: number): void;
    /** The connection is lost. @param {string} address */
    disconnected(address: string): void;
    /** The server failed, so others are asked first for a while. @param {string} address @param {number} now */
    avoid(address: string, now: number): void;
    /**
     * The server to ask, which is connected. Nothing if none is.
     * @param {{ isAnyRight: boolean, now: number }} options `isAnyRight`: otherwise the leader is preferred, because others would
     *   forward the request to it
     * @returns {string | undefined}
     */
    pick({ isAnyRight, now }: {
        isAnyRight: boolean;
        now: number;
    }): string | undefined;
    /** The addresses to connect to now. @param {number} now @param {boolean} isAwaited whether a call waits for that */
    toConnect(now: number, isAwaited: boolean): string[];
    /** The connected servers, if it is time to ask them for the members again. @param {number} now */
    toRefresh(now: number): string[];
    /** How long there is nothing to connect to and nothing to refresh. @param {number} now @param {boolean} isAwaited */
    restMs(now: number, isAwaited: boolean): number;
    /**
     * Why no server is connected. It ends a call at once if, since it started, all servers refused the client for reasons that remain.
     * @param {number} since
     */
    whyNone(since: number): Failed;
}
/** Whether a call has failed for that reason. A server uses the same field while it cannot tell its cluster. @param {{ field: string, server: string }} error */
declare const isOtherCluster: ({ field, server }: {
    field: string;
    server: string;
}) => boolean;
