export { dataJson };
export { number };
export { parseJson };
export { withJson };
/** Nothing if the text is not JSON, like the error page of a proxy. @param {string} text */
declare const parseJson: (text: string) => any;
/** Revisions are far below the largest exact number. @param {bigint} integer */
declare const number: (integer: bigint) => string | number;
/**
 * Bytes as text, or in base64 under another name if they are no text.
 * @param {string} name
 * @param {Uint8Array} bytes
 * @returns {Record<string, string>}
 */
declare const dataJson: (name: string, bytes: Uint8Array) => Record<string, string>;
/**
 * Gives a result that has a `bigint` a form for JSON.
 * @template {object} T
 * @param {T} result
 * @returns {T}
 */
declare const withJson: <T extends object>(result: T) => T;
