export { Conflict };
export { RANGES_MAX };
export { Snapshot };
export type Entry = import("../data.cjs").Entry;
export type Place = import("./draft.cjs").Place;
export type Known = {
    place: Place;
    entry: Entry | undefined;
    isUsed: boolean;
};
export type Query = import("./listing.cjs").Query;
export type Span = import("./listing.cjs").Span;
export type RangeCondition = import("./store.cjs").RangeCondition;
export type Reader = {
    read: (places: Place[], spans: Span[]) => Promise<import("./store.cjs").Read>;
    scan: (query: Query, limit: number) => Promise<import("./listing.cjs").Page>;
    checkFits: (places: Place[]) => Promise<void>;
};
/** The limit of a request. */
declare const RANGES_MAX = 1000;
/** Unwinds the function of a transaction. */
declare class Conflict extends Error {
    name: string;
    message: string;
}
declare class Snapshot {
    #private;
    /** The ranges that the function has asked for, without their limits. @type {Span[]} */
    asked: Span[];
    /** Whether the function deletes one of them. */
    deletesRange: boolean;
    /** @param {Reader} reader */
    constructor(reader: Reader);
    /** The conditions of the commit on ranges. */
    get ranges(): import("./store.cjs").RangeCondition[];
    /** Takes entries that were read at one revision. @param {Place[]} places @param {import("./store.cjs").Read} read */
    adopt(places: Place[], { revision, entries }: import("./store.cjs").Read): void;
    /**
     * The entry of a key. Rejects with a `Conflict` if it does not fit those that were returned before. The keys that are requested together
     * share a request.
     * @param {Place} place
     */
    get(place: Place): Promise<import("../data.cjs").Entry | undefined>;
    /** The entry of a key that is read already. Later reads have to fit it. @param {Place} place */
    use(place: Place): import("../data.cjs").Entry | undefined;
    /**
     * The next page of a range, with the writes of the transaction. Rejects like `get`.
     * @param {Query} query
     * @param {import("./listing.cjs").Written} written
     * @param {number} limit how many stored keys to read
     */
    list(query: Query, written: import("./listing.cjs").Written, limit: number): Promise<import("./listing.cjs").Listing>;
    /** The number of stored keys in each span. Rejects like `get`. @param {Span[]} spans */
    count(spans: Span[]): Promise<number[]>;
    /** Rejects if one request cannot name these keys. @param {Place[]} places of one map */
    checkFits(places: Place[]): Promise<void>;
}
