export { KeyQueues };
export { rewriting };
export { Ticket };
import { Limit, stopOnAbort } from "../waiting.cjs";
export type Place = import("./draft.cjs").Place;
export type Use = {
    place: Place;
    reads: boolean;
    writes: boolean;
};
export type Member = {
    use: Use;
    isAdmitted: boolean;
    onAdmitted: () => void;
};
/** The use of a key by an update, or by a map's `transact`. @param {Place} place @returns {Use} */
declare const rewriting: (place: Place) => Use;
/**
 * The position of one call in the queues of its keys. It joins all at once, so that it waits only for earlier calls. One key after the other,
 * the waits would multiply.
 */
declare class Ticket {
    #private;
    /** @param {Use[]} uses @param {(use: Use, onAdmitted: () => void) => () => void} join returns what leaves the queue */
    constructor(uses: Use[], join: (use: Use, onAdmitted: () => void) => () => void);
    /** Whether the call may run. */
    get isAdmitted(): boolean;
    /** How the call has queued for a key, if it has. @param {Place} place */
    useOf({ name }: Place): Use | undefined;
    /** @param {Limit} limit */
    wait(limit: Limit): Promise<void>;
    leave(): void;
}
declare class KeyQueues {
    #private;
    /** How many keys are in use. */
    get size(): number;
    /**
     * Whether a commit would change a key that another queued call reads, without having queued to write it.
     * @param {Ticket | undefined} ticket
     * @param {Place[]} written
     */
    mustYield(ticket: Ticket | undefined, written: Place[]): boolean;
    /** The owner of the last ticket for this key. @param {Place} place */
    lastOwner({ name }: Place): object | undefined;
    /** @param {Use[]} uses each key once @param {object} [owner] */
    join(uses: Use[], owner?: object): Ticket;
    /** A server has answered a transaction, so the calls that wait keep waiting. */
    answered(): void;
    /**
     * Waits until a ticket is admitted, for as long as the servers answer the earlier calls. Returns the timeout, less the time that has
     * passed without an answer.
     * @param {Ticket} ticket
     * @param {{ timeoutMs: number, signal?: AbortSignal }} options
     */
    wait(ticket: Ticket, { timeoutMs, signal }: {
        timeoutMs: number;
        signal?: AbortSignal;
    }): Promise<number>;
}
