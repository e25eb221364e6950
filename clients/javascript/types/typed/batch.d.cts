export { Batch };
export type Draft = import("./draft.cjs").Draft;
/** @typedef {import("./draft.cjs").Draft} Draft */
declare class Batch {
    #private;
    /**
     * Runs an update, together with those that wait for the same key.
     * @param {import("./draft.cjs").Place} place
     * @param {import("./caller.cjs").Update} update
     * @returns {Promise<any>}
     */
    static update(place: import("./draft.cjs").Place, update: import("./caller.cjs").Update): Promise<any>;
    /** @param {import("./store.cjs").Requests} calls @param {import("./draft.cjs").Place} place */
    constructor(calls: import("./store.cjs").Requests, place: import("./draft.cjs").Place);
}
