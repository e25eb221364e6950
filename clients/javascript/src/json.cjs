// Parses JSON, and defines what `JSON.stringify` makes of the results: the same fields as `raftmap --json`, in camelCase.

"use strict";

const { isUtf8 } = require("node:buffer");
const { unlessFailing } = require("./errors.cjs");

/** Nothing if the text is not JSON, like the error page of a proxy. @param {string} text */
const parseJson = (text) => unlessFailing(() => JSON.parse(text));

/** Revisions are far below the largest exact number. @param {bigint} integer */
const number = (integer) => (integer <= BigInt(Number.MAX_SAFE_INTEGER) ? Number(integer) : `${integer}`);

/**
 * Bytes as text, or in base64 under another name if they are no text.
 * @param {string} name
 * @param {Uint8Array} bytes
 * @returns {Record<string, string>}
 */
const dataJson = (name, bytes) => {
  const buffer = Buffer.from(bytes);
  return isUtf8(buffer) ? { [name]: buffer.toString() } : { [`${name}Base64`]: buffer.toString("base64") };
};

/**
 * Gives a result that has a `bigint` a form for JSON.
 * @template {object} T
 * @param {T} result
 * @returns {T}
 */
const withJson = (result) => Object.defineProperty(result, "toJSON", {
  value() {
    return Object.fromEntries(Object.entries(this).map(([name, value]) => [name, typeof value === "bigint" ? number(value) : value]));
  },
});

exports.dataJson = dataJson;
exports.number = number;
exports.parseJson = parseJson;
exports.withJson = withJson;
