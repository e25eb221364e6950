export { ABSENT };
export { HEADER };
export { Home };
export { SEES_OWN_WRITES };
declare const HEADER = "raftmap-cluster";
declare const SEES_OWN_WRITES: unique symbol;
declare const ABSENT = "";
export type Mark = {
    identity: string;
    name: string;
};
export type Sighting = {
    server: string;
    mark: Mark;
    members: string[];
};
export type Verdict = "own" | "unsure" | "foreign";
/**
 * All that a cluster can be recognized by. `name` is the hash of its name, or empty if the server does not report it.
 * @typedef {{ identity: string, name: string }} Mark
 */
/**
 * What one server has responded to `Members`.
 * @typedef {{ server: string, mark: Mark, members: string[] }} Sighting
 */
/**
 * Whether a server belongs to the client's cluster. One that is `unsure` gets requests, since it checks them itself, but the client
 * learns nothing from it.
 * @typedef {"own" | "unsure" | "foreign"} Verdict
 */
/** A client never changes its cluster: another one lacks its data, and would repeat its revisions and fencing tokens. */
declare class Home {
    #private;
    /** @param {string[]} given */
    constructor(given: string[]);
    /** Whether it is known which cluster this is. */
    get isCertain(): boolean;
    /** For all requests. Behind a proxy, one connection can lead to several clusters. @returns {Record<string, string>} */
    get headers(): Record<string, string>;
    /** Judges a server, and learns from one of the client's cluster. @param {Sighting} seen */
    judge(seen: Sighting): Verdict;
    /** @param {{ revision?: string }} response to a write */
    recordWrite({ revision }: {
        revision?: string;
    }): void;
    /** The JSON of one attempt. @param {{ minRevision?: string }} message */
    encode(message: {
        minRevision?: string;
    }): string;
}
