export { hide };
export { isolate };
export { portsIn };
export { refusalFor };
export { reveal };
export { running };
export { unhide };
export { VARIABLE };
/** Has the isolations for child processes, in JSON. */
declare const VARIABLE = "RAFTMAP_ISOLATION";
export type Isolation = {
    pid: number;
    id: number;
    port: number;
    realPorts: number[];
};
/** @returns {Isolation[]} */
declare function running(): Isolation[];
/** The ports in a list of addresses. @param {string} endpoints */
declare const portsIn: (endpoints: string) => number[];
/**
 * Begins an isolation, and returns what ends it.
 * @param {string} server the test server's address
 * @param {string} [real] the developer's `RAFTMAP_ENDPOINTS`
 */
declare function isolate(server: string, real?: string): () => void;
/** The text that stands for these endpoints. @param {string} endpoints */
declare const hide: (endpoints: string) => string;
/** The endpoints that a text stands for. Any other text stays as it is. @param {string} text */
declare const unhide: (text: string) => string;
/**
 * The same for a new client, which then works after the test. A process that has got only this text has no isolation, and must refuse it.
 * @param {string} text
 */
declare const reveal: (text: string) => string;
/**
 * For a new client: a function that tells why it must not send requests now. A test's own client may use other local ports, such as a proxy's.
 * @param {string[]} endpoints
 * @returns {() => string | undefined}
 */
declare function refusalFor(endpoints: string[]): () => string | undefined;
