// Refuses arguments in the wrong place or of the wrong type, before anything is sent.

"use strict";

const { isGeneratorFunction } = require("node:util").types;

/** The built-in class of an object, also if it is from another realm, as in Jest. @param {unknown} value */
const tagOf = (value) => Object.prototype.toString.call(value).slice("[object ".length, -1);

/** Whether it can be options or a range. @param {unknown} value @returns {value is Record<string, any>} */
const isRecord = (value) => typeof value === "object" && tagOf(value) === "Object";

/** Whether an object is of no class, also if it is from another realm. @param {object} value */
function isPlain(value) {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || (Object.getPrototypeOf(prototype) === null && prototype.constructor?.name === "Object");
}

const BOUNDS = ["prefix", "start", "after", "end"];

/** An instance without bounds, such as an ID with private fields, would cover all keys. @param {unknown} value */
const isRange = (value) => isRecord(value) && (isPlain(value) || BOUNDS.some((name) => name in value));

/** Such as "a number" or "a Date". @param {unknown} value */
function kindOf(value) {
  if (value === null || value === undefined) return `${value}`;
  const kind = typeof value === "object" ? value.constructor?.name || "Object" : typeof value;
  return `${/^[aeio]/i.test(kind) ? "an" : "a"} ${kind === "Object" || kind === "Array" ? kind.toLowerCase() : kind}`;
}

/** The arguments of a call, without the index and the array that `keys.map(del)` adds. @param {ArrayLike<any>} given */
function withoutIndex(given) {
  const isCallback = given.length === 3 && typeof given[1] === "number" && Array.isArray(given[2]) && given[2][given[1]] === given[0];
  return isCallback ? [given[0]] : given;
}

/**
 * Throws if a call has more arguments than it takes.
 * @param {string} call with its parameters, such as `get(key, options)`
 * @param {ArrayLike<unknown>} given
 * @param {number} count
 */
function refuseMore(call, given, count) {
  for (let at = count; at < given.length; at += 1) {
    if (given[at] !== undefined) throw new TypeError(`${call} takes no argument ${at + 1}, but got ${kindOf(given[at])}`);
  }
}

/** @param {unknown} given @param {string} call */
function requireFunction(given, call) {
  if (typeof given !== "function") throw new TypeError(`${call} needs a function, not ${kindOf(given)}`);
  if (isGeneratorFunction(given)) throw new TypeError(`${call} needs a function, not a generator, whose body would never run`);
}

/** @param {unknown} given @param {string} call @param {string} items such as "keys" */
function requireArray(given, call, items) {
  if (!Array.isArray(given)) throw new TypeError(`${call} needs an array of ${items}, not ${kindOf(given)}`);
}

/** A number beyond the safe integers has been rounded. @param {unknown} given @param {string} name */
function requireInteger(given, name) {
  if (typeof given === "bigint" || Number.isSafeInteger(given)) return;
  throw new TypeError(`${name} must be a bigint or a safe integer, not ${typeof given === "number" ? given : kindOf(given)}`);
}

/** @param {string} name @param {number} number */
function positive(name, number) {
  if (typeof number !== "number") throw new TypeError(`${name} must be a number greater than 0, not ${kindOf(number)}`);
  if (!(number > 0)) throw new RangeError(`${name} must be a number greater than 0`);
  return number;
}

/** The type of each option. Others are checked where they are used. @type {Record<string, string | undefined>} */
const OPTION_TYPES = {
  after: "integer", attemptTimeoutMs: "number", ca: "data", certificate: "data", codec: "object", discover: "boolean", key: "data",
  keysOnly: "boolean", limit: "number", map: "string", minRevision: "integer", parse: "function", resume: "boolean", returnPrevious: "boolean",
  reverse: "boolean", signal: "object", stale: "boolean", timeoutMs: "number", token: "string", tokenFile: "string", ttlMs: "number",
  waitMs: "number",
};

/** @param {string} name @param {any} value */
function requireOption(name, value) {
  const type = OPTION_TYPES[name];
  if (value === undefined || type === undefined || (value === 0 && (name === "limit" || name === "waitMs"))) return;
  if (type === "integer") return requireInteger(value, `the option ${name}`);
  const isRight = type === "data" ? typeof value === "string" || ArrayBuffer.isView(value) : typeof value === type && value !== null;
  if (!isRight) throw new TypeError(`the option ${name} must be of the type ${type === "data" ? "string or Uint8Array" : type}, not ${kindOf(value)}`);
  if (name === "signal" && typeof value.aborted !== "boolean") throw new TypeError(`the option signal must be an AbortSignal, not ${kindOf(value)}`);
  if (type === "number") positive(name, value);
  if (name === "limit" && !Number.isInteger(value) && value !== Infinity) throw new RangeError(`limit must be a whole number, not ${value}`);
}

/**
 * Throws unless the last argument of a call is left out, or has only these options, each with its type.
 * @param {string} call with its parameters, such as `get(key, options)`
 * @param {ArrayLike<unknown>} given
 * @param {number} at the position of the options
 * @param {string[]} names
 * @param {string[]} [bounds] further options, which are keys of the map
 */
function requireOptions(call, given, at, names, bounds) {
  refuseMore(call, given, at + 1);
  const options = given[at];
  if (options === undefined) return;
  if (!(bounds ? isRange : isRecord)(options)) {
    throw new TypeError(`${call} takes an object as its options, not ${kindOf(options)}; they are ${names.join(", ")}`);
  }
  for (const [name, value] of Object.entries(/** @type {object} */ (options))) {
    if (bounds?.includes(name)) continue;
    if (!names.includes(name)) throw new TypeError(`${call} has no option ${name}, only ${[...bounds ?? [], ...names].join(", ")}`);
    requireOption(name, value);
  }
}

exports.BOUNDS = BOUNDS;
exports.isPlain = isPlain;
exports.isRange = isRange;
exports.isRecord = isRecord;
exports.kindOf = kindOf;
exports.positive = positive;
exports.refuseMore = refuseMore;
exports.requireArray = requireArray;
exports.requireFunction = requireFunction;
exports.requireInteger = requireInteger;
exports.requireOptions = requireOptions;
exports.withoutIndex = withoutIndex;
