export { readToken };
export { secureContext };
/** @param {(string | undefined)[]} pems the CA, and the client's certificate and key if it has any */
declare function secureContext([ca, certificate, key]: (string | undefined)[]): import("node:tls").SecureContext;
/** @param {string} text @param {string} [what] for the error */
declare function readToken(text: string, what?: string): string;
