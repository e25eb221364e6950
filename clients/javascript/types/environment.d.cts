export { readCertificates };
export { readVariables };
/**
 * Reads `ca.pem`, `NAME.pem` and `NAME.key` from a folder that `raftmap certs` has written. A client that gets these reads the files again
 * for each new connection.
 * @param {string} folder
 * @param {string} [name] The name of the client certificate: `client` by default.
 * @returns {{ ca: Uint8Array, certificate: Uint8Array, key: Uint8Array }}
 */
declare function readCertificates(folder: string, name?: string): {
    ca: Uint8Array;
    certificate: Uint8Array;
    key: Uint8Array;
};
/**
 * The endpoints and the options of a client.
 * @param {Record<string, string | undefined>} variables
 * @returns {{ endpoints: string, options: import("./client.cjs").ClientOptions }}
 */
declare function readVariables(variables: Record<string, string | undefined>): {
    endpoints: string;
    options: import("./client.cjs").ClientOptions;
};
