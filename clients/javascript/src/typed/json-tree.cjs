// JSON as a tree that loses nothing. `JSON.parse` would round numbers, write `1.0` back as `1`, and reorder fields.

"use strict";

const { isUtf8 } = require("node:buffer");
const { parseJson } = require("../json.cjs");

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]|[^\s,:[\]{}"]+/g;

/** @typedef {import("../data.cjs").Bytes} Bytes */
/** An object is a `Map`. Whatever has no parts is its JSON text. @typedef {string | Tree[] | Map<string, Tree>} Tree */

/** Nothing if the bytes are not JSON. @param {Bytes} bytes @returns {Tree | undefined} */
function readTree(bytes) {
  const text = bytes.toString();
  if (!isUtf8(bytes) || parseJson(text) === undefined) return undefined;
  const tokens = text.match(TOKENS) ?? [];
  let at = 0;
  /** @returns {Tree} */
  const read = () => {
    const token = tokens[at++];
    if (token !== "[" && token !== "{") return token;
    const tree = token === "[" ? /** @type {Tree[]} */ ([]) : new Map();
    while (tokens[at] !== "]" && tokens[at] !== "}") {
      if (tree instanceof Map) tree.set(JSON.parse(tokens[at++]), read());
      else tree.push(read());
    }
    at += 1;
    return tree;
  };
  return read();
}

/**
 * The JSON text of a tree. With `sorted`, trees that differ only in that order have the same text.
 * @param {Tree} tree
 * @param {"fields" | "fields and items"} [sorted]
 * @returns {string}
 */
function textOf(tree, sorted) {
  if (typeof tree === "string") return tree;
  if (tree instanceof Map) {
    const fields = Array.from(tree, ([name, value]) => `${JSON.stringify(name)}:${textOf(value, sorted)}`);
    return `{${(sorted ? fields.sort() : fields).join(",")}}`;
  }
  const items = tree.map((item) => textOf(item, sorted));
  return `[${(sorted === "fields and items" ? items.sort() : items).join(",")}]`;
}

/** Whether the bytes are the same, or JSON that differs only in the order of fields. @param {Bytes} one @param {Bytes} other */
function isSameJson(one, other) {
  if (one.equals(other)) return true;
  const [first, second] = [one, other].map(readTree);
  return first !== undefined && second !== undefined && textOf(first, "fields") === textOf(second, "fields");
}

/** Whether both are JSON objects, and the first has all the fields of the second. @param {Bytes} bytes @param {Bytes | undefined} other */
function hasNamesOf(bytes, other) {
  const [tree, names] = [readTree(bytes), other && readTree(other)];
  return tree instanceof Map && names instanceof Map && names.size > 0 && [...names.keys()].every((name) => tree.has(name));
}

exports.hasNamesOf = hasNamesOf;
exports.isSameJson = isSameJson;
exports.readTree = readTree;
exports.textOf = textOf;
