export { Conflict };
export { Snapshot };
export type Entry = import("../data.cjs").Entry;
export type Place = import("./draft.cjs").Place;
export type Known = {
    place: Place;
    entry: Entry | undefined;
    isUsed: boolean;
};
/** Unwinds the function of a transaction. */
declare class Conflict extends Error {
    name: string;
    message: string;
}
declare class Snapshot {
    #private;
    /** @param {(places: Place[]) => Promise<import("./store.cjs").Read>} read */
    constructor(read: (places: Place[]) => Promise<import("./store.cjs").Read>);
    /** Takes entries that were read at one revision. @param {Place[]} places @param {import("./store.cjs").Read} read */
    adopt(places: Place[], { revision, entries }: import("./store.cjs").Read): void;
    /**
     * The entry of a key. Rejects with a `Conflict` if it does not fit those that were returned before. The keys that are requested together
     * share a request.
     * @param {Place} place
     */
    get(place: Place): Promise<import("../data.cjs").Entry | undefined>;
}
