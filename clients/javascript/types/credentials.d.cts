export { Secrets };
export { readFile };
export type Security = {
    context: import("node:tls").SecureContext;
    token: string;
};
/** @param {string} path @param {string} [folder] where other certificates may be @returns {Uint8Array} */
declare function readFile(path: string, folder?: string): Uint8Array;
declare class Secrets {
    #private;
    /** Nothing if connections are not to use TLS. @param {import("./client.cjs").Credentials} given */
    static of(given: import("./client.cjs").Credentials): Secrets | undefined;
    /** @param {import("./client.cjs").Credentials} given */
    constructor({ ca, certificate, key, token, tokenFile }: import("./client.cjs").Credentials);
    /** Reads the files again. Returns the same object as long as they have nothing new that is valid. */
    current(): Security;
}
