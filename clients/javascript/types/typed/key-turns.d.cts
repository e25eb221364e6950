export { KeyTurns };
export { Ticket };
import { List } from "../list.cjs";
import { Limit, stopOnAbort } from "../waiting.cjs";
export type Place = import("./draft.cjs").Place;
export type Queue = {
    tickets: List<Ticket>;
    lastOwner?: object;
};
/** @typedef {import("./draft.cjs").Place} Place */
/** `lastOwner`: whoever joined last. @typedef {{ tickets: List<Ticket>, lastOwner?: object }} Queue */
/**
 * The place of one call in the queues of its keys. It joins all at once, so that it waits only for earlier calls. One key after the other,
 * the waits would multiply.
 */
declare class Ticket {
    #private;
    /** @param {Queue[]} queues @param {() => void} onLeft */
    constructor(queues: Queue[], onLeft: () => void);
    /** The number of keys. */
    get size(): number;
    /** Whether the call has its turn for all keys. */
    get isHeld(): boolean;
    /** @param {Limit} limit */
    wait(limit: Limit): Promise<void>;
    leave(): void;
}
declare class KeyTurns {
    #private;
    /** How many keys are in use. */
    get size(): number;
    /** Whether a call holds this key or waits for it. @param {Place} place */
    isBusy({ name }: Place): boolean;
    /** The owner of the last ticket for this key. @param {Place} place */
    lastOwner({ name }: Place): object | undefined;
    /** @param {Place[]} places each once @param {object} [owner] */
    join(places: Place[], owner?: object): Ticket;
    /**
     * Runs an action when the earlier ones for its keys have ended. It waits as long as the servers answer those.
     * @template T
     * @param {Place[]} places each once
     * @param {{ timeoutMs: number, signal?: AbortSignal }} options
     * @param {(leftMs: number) => Promise<T>} action `leftMs`: the timeout, less the time that it has waited while no server answered
     */
    run<T>(places: Place[], { timeoutMs, signal }: {
        timeoutMs: number;
        signal?: AbortSignal;
    }, action: (leftMs: number) => Promise<T>): Promise<T>;
    /** A server has answered a transaction, so the calls that wait keep waiting. */
    answered(): void;
}
