// The default codec: JSON, with an error wherever `JSON.stringify` or `JSON.parse` would change a value.

"use strict";

const { isUtf8 } = require("node:buffer");
const { isDate, isMap, isSet } = require("node:util").types;
const { isPlain, kindOf } = require("../arguments.cjs");

const DEPTH_MAX = 500;

/** Every number beyond the safe integers matches this, and so do some strings. */
const MAYBE_LARGE = /\d{16}|\d[eE]\+?\d{3}/;
/** Strings are matched so that the digits in them are skipped. */
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** @param {string} token */
const isUnsafeInteger = (token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));

/** Whether a read would round this number, or make it infinite. @param {string} token */
const isTooLarge = (token) => isUnsafeInteger(token) || Math.abs(Number(token)) === Infinity;

/** The name of its class, if it is a `Date` or a value of `Temporal`. @param {any} value @returns {string | undefined} */
function timeTypeOf(value) {
  if (isDate(value)) return "Date";
  const tag = value?.[Symbol.toStringTag];
  return typeof tag === "string" && tag.startsWith("Temporal.") && typeof value.toJSON === "function" ? tag : undefined;
}

/**
 * The first part of a value that would not come back from JSON as it is.
 * @param {any} value
 * @param {(string | number)[]} path to the value. If there is a flaw, it ends as the path to that.
 * @param {string[] | undefined} dates collects the types and paths of dates and times. Without it, each is a flaw.
 * @returns {string | undefined}
 */
function flawIn(value, path, dates) {
  if (value === null || typeof value === "boolean") return undefined;
  if (typeof value === "number") return Number.isFinite(value) ? undefined : `${value}`;
  if (typeof value === "string") return value.isWellFormed() ? undefined : "half of a surrogate pair";
  if (JSON.isRawJSON(value) && isTooLarge(value.rawJSON)) return "a raw number beyond the safe integers";
  const isArray = Array.isArray(value);
  if (!isArray && (typeof value !== "object" || !isPlain(value))) {
    const type = timeTypeOf(value);
    if (!type) return kindOf(value);
    if (isDate(value) && Number.isNaN(value.getTime())) return "an invalid Date";
    return dates?.push(JSON.stringify([type, path])) ? undefined : `a ${type}`;
  }
  if (path.length > DEPTH_MAX) throw new TypeError(`it contains itself, or has more than ${DEPTH_MAX} levels`);
  for (const name of isArray ? value.keys() : Object.keys(value)) {
    if (!isArray && value[name] === undefined) continue;
    path.push(name);
    const flaw = flawIn(name, path, dates) ?? flawIn(value[name], path, dates);
    if (flaw) return flaw;
    path.pop();
  }
  return undefined;
}

/** @param {string} flaw */
function adviceFor(flaw) {
  const parse = `pass a parse function that turns its ISO text back into ${flaw}`;
  if (flaw === "a Date") return `${parse}, such as z.coerce.date()`;
  if (flaw.startsWith("a Temporal.")) return `${parse}, such as ${flaw.slice(2)}.from`;
  return /bigint|raw number/.test(flaw) ? "convert it to a string" : "convert it";
}

/** The JSON of a value. With `dates`, it may have dates and times: they become ISO text, and are added there. @param {unknown} value @param {string[]} [dates] */
function exactText(value, dates) {
  /** @type {(string | number)[]} */
  const path = [];
  const flaw = flawIn(value, path, dates);
  if (flaw) {
    const place = path.map((name) => (typeof name === "number" ? `[${name}]` : `.${name}`)).join("");
    throw new TypeError(`JSON cannot hold ${flaw}${place && ` (at value${place})`}: ${adviceFor(flaw)}, or use a codec`);
  }
  const text = JSON.stringify(value);
  // The digits of such a number are rounded. With an exponent, other languages do not take them for an exact integer.
  return MAYBE_LARGE.test(text) ? text.replace(TOKENS, (token) => (isUnsafeInteger(token) ? Number(token).toExponential() : token)) : text;
}

/** JSON that shows the fields of any value, such as an instance of a class. It is for comparisons, and is not stored. @param {unknown} value */
function looseText(value) {
  return JSON.stringify(value, (_, part) => {
    if (isMap(part)) return Object.fromEntries(part);
    if (isSet(part)) return [...part];
    return typeof part === "bigint" ? `${part}` : part;
  });
}

/** @type {import("./coding.cjs").Codec<any>} */
const exactJson = {
  encode: (value) => exactText(value),

  decode(stored) {
    const text = stored.toString();
    // Invalid bytes become this character.
    if (text.includes("\ufffd") && !isUtf8(stored)) throw new Error("it is not UTF-8");
    const value = JSON.parse(text);
    if (typeof value === "string" || !MAYBE_LARGE.test(text)) return value;
    for (const [token] of text.matchAll(TOKENS)) {
      if (isTooLarge(token)) throw new RangeError(`${token.slice(0, 40)} is too large for a number: use a codec`);
    }
    return value;
  },
};

exports.exactJson = exactJson;
exports.exactText = exactText;
exports.looseText = looseText;
