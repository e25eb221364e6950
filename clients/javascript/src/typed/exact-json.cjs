// The default codec: JSON, with an error wherever `JSON.stringify` or `JSON.parse` would change a value.

"use strict";

const { isUtf8 } = require("node:buffer");
const { kindOf } = require("../arguments.cjs");

const DEPTH_MAX = 500;

/** Every number beyond the safe integers matches this, and so do some strings. */
const MAYBE_LARGE = /\d{16}|\d[eE]\+?\d{3}/;
/** Strings are matched so that the digits in them are skipped. */
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** @param {string} token */
const isUnsafeInteger = (token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));

/** Whether an object is of no class, also if it is from another realm, as in Jest. @param {object} value */
function isPlain(value) {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || (Object.getPrototypeOf(prototype) === null && prototype.constructor?.name === "Object");
}

/**
 * The first part of a value that would not come back from JSON as it is.
 * @param {any} value
 * @param {number} depth
 * @returns {{ what: string, path: string } | undefined}
 */
function flawIn(value, depth) {
  if (value === null || typeof value === "boolean") return undefined;
  if (typeof value === "number") return Number.isFinite(value) ? undefined : { what: `${value}`, path: "" };
  if (typeof value === "string") return value.isWellFormed() ? undefined : { what: "half of a surrogate pair", path: "" };
  const isArray = Array.isArray(value);
  if (!isArray && (typeof value !== "object" || !isPlain(value))) return { what: kindOf(value), path: "" };
  if (depth > DEPTH_MAX) throw new TypeError(`it contains itself, or has more than ${DEPTH_MAX} levels`);
  for (const name of isArray ? value.keys() : Object.keys(value)) {
    const flaw = flawIn(name, depth) ?? flawIn(value[name], depth + 1);
    if (flaw) return { what: flaw.what, path: `${isArray ? `[${name}]` : `.${name}`}${flaw.path}` };
  }
  return undefined;
}

/** @type {import("./coding.cjs").Codec<any>} */
const exactJson = {
  encode(value) {
    const flaw = flawIn(value, 0);
    if (flaw) throw new TypeError(`JSON cannot hold ${flaw.what}${flaw.path && ` (at value${flaw.path})`}: convert it, or use a codec`);
    const text = JSON.stringify(value);
    // The digits of such a number are rounded. With an exponent, other languages do not take them for an exact integer.
    return MAYBE_LARGE.test(text) ? text.replace(TOKENS, (token) => (isUnsafeInteger(token) ? Number(token).toExponential() : token)) : text;
  },

  decode(stored) {
    const text = stored.toString();
    // Invalid bytes become this character.
    if (text.includes("\ufffd") && !isUtf8(stored)) throw new Error("it is not UTF-8");
    const value = JSON.parse(text);
    if (typeof value === "string" || !MAYBE_LARGE.test(text)) return value;
    for (const [token] of text.matchAll(TOKENS)) {
      if (isUnsafeInteger(token) || Math.abs(Number(token)) === Infinity) throw new RangeError(`${token.slice(0, 40)} is too large for a number: use a codec`);
    }
    return value;
  },
};

exports.exactJson = exactJson;
