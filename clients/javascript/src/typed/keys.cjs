// The types of keys, and the text in which they are stored. Integers have a fixed width, so that their order is that of their bytes.

"use strict";

const { isUtf8 } = require("node:buffer");
const { kindOf } = require("../arguments.cjs");

const DIGITS = 20;
const OFFSET = 10n ** BigInt(DIGITS); // of negative numbers
const LOWEST = -(2n ** 63n);
const HIGHEST = 2n ** 64n - 1n;

/** @typedef {string | number | bigint} Key */
/**
 * Both functions throw for a key of another type.
 * @template K
 * @typedef {object} KeyType
 * @property {(key: K) => string} encode
 * @property {(stored: import("../data.cjs").Bytes) => K} decode
 */

/** @param {unknown} key @param {string} type */
function requireType(key, type) {
  if (typeof key === type) return;
  const hint = typeof key in KEY_TYPES ? `: for such keys, create the map with { keys: "${typeof key}" }` : "";
  throw new TypeError(`a key of this map must be a ${type}, not ${kindOf(key)}${hint}`);
}

/** @param {bigint} integer */
function encodeInteger(integer) {
  if (integer < LOWEST || integer > HIGHEST) throw new RangeError(`the key ${integer} is not between -(2 ** 63) and 2 ** 64 - 1`);
  return integer < 0n ? `-${OFFSET + integer}` : `${integer}`.padStart(DIGITS, "0");
}

/** @param {import("../data.cjs").Bytes} stored */
function decodeInteger(stored) {
  const [, sign, digits] = /^(-?)(\d{20})$/.exec(stored.toString("latin1")) ?? [];
  if (!digits) throw new Error(`it is not an integer of ${DIGITS} digits`);
  const integer = sign ? BigInt(digits) - OFFSET : BigInt(digits);
  if (integer < LOWEST || integer > HIGHEST) throw new Error("it is not an integer of 64 bits");
  return integer;
}

/** @type {{ string: KeyType<string>, number: KeyType<number>, bigint: KeyType<bigint> }} */
const KEY_TYPES = {
  string: {
    encode(key) {
      requireType(key, "string");
      return key;
    },
    decode(stored) {
      if (!isUtf8(stored)) throw new Error("it is not UTF-8");
      return stored.toString();
    },
  },
  number: {
    encode(key) {
      requireType(key, "number");
      if (!Number.isSafeInteger(key)) throw new RangeError(`the key ${key} is not a safe integer`);
      return encodeInteger(BigInt(key));
    },
    decode(stored) {
      const key = Number(decodeInteger(stored));
      if (!Number.isSafeInteger(key)) throw new Error('it is not a safe integer: use { keys: "bigint" }');
      return key;
    },
  },
  bigint: {
    encode(key) {
      requireType(key, "bigint");
      return encodeInteger(key);
    },
    decode: decodeInteger,
  },
};

exports.KEY_TYPES = KEY_TYPES;
