export { readToken };
export { secureContext };
/** @param {(string | undefined)[]} pems the CA, and the client's certificate and key if it has any */
declare function secureContext([ca, certificate, key]: (string | undefined)[]): import("node:tls").SecureContext;
/** @param {string} text */
declare function readToken(text: string): string;
