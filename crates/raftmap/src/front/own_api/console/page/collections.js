// @ts-check
// Decodes the collections of the Redis port. docs/format.md describes their layouts.

import { isEqual, next, textOf, toHex } from './bytes.js';
import { size } from './format.js';

const HEADER_BYTES = 16;
/** @type {Record<string, string>} */
const TYPES = { hash: 'hash', 'set ': 'set', zset: 'sorted set', list: 'list', strm: 'stream' };
/** How many items are shown, and how much of each. */
const SHOWN = 100;
const SHOWN_BYTES = 1 << 10;
const SCORE_BYTES = 8;
/** The first byte of the rows of items; in a sorted set, also of its order and of its long members. */
const [ITEMS, ORDER, LONG_MEMBERS] = [0, 1, 5];

/** @type {(first: number, rest?: Iterable<number>) => Uint8Array} */
const rowName = (first, rest = []) => Uint8Array.from([first, ...rest]);

/** Reads the parts of `length` bytes, of which only the first may be known. Throws a `RangeError` at their end. */
class Reader {
  /** @param {Uint8Array} known */
  constructor(known, length = known.length) {
    this.known = known;
    this.length = length;
  }

  /** @param {number} length */
  part(length) {
    if (length > this.length) throw new RangeError('the value is cut short');
    const part = new Reader(this.known.subarray(0, length), length);
    this.known = this.known.subarray(length);
    this.length -= length;
    return part;
  }

  /** @param {number} count */
  take(count) {
    if (count > this.known.length) throw new RangeError('the value is cut short');
    return this.part(count).known;
  }

  /** @param {number} count */
  bigEndian(count) {
    return this.take(count).reduce((number, byte) => (number << 8n) + BigInt(byte), 0n);
  }

  /** @param {number} count */
  littleEndian(count) {
    return this.take(count).reduceRight((number, byte) => (number << 8n) + BigInt(byte), 0n);
  }

  string() {
    return this.part(Number(this.littleEndian(4)));
  }

  score() {
    const [bits, sign, view] = [this.bigEndian(SCORE_BYTES), 1n << 63n, new DataView(new ArrayBuffer(SCORE_BYTES))];
    view.setBigUint64(0, bits & sign ? bits ^ sign : ~bits);
    return String(view.getFloat64(0)).replace('Infinity', 'inf');
  }

  /** The remaining bytes in one line, as text or else in hex. */
  label() {
    const shown = this.known.subarray(0, SHOWN_BYTES);
    const isCut = shown.length < this.length;
    // The cut can split a character.
    const texts = (isCut ? [0, 1, 2, 3] : [0]).map((split) => textOf(shown.subarray(0, shown.length - split)));
    const text = texts.find((one) => one !== null)?.replace(/\r?\n|\r/g, '↵') ?? toHex(shown);
    return isCut ? `${text}… (${size(this.length)})` : text;
  }
}

/**
 * A collection has either `lines` for its first items, or the `ranges` of the elements that hold them.
 * @typedef {{ start: Uint8Array, end: Uint8Array }} Range
 * @typedef {{ type: string, length: number, lines?: string[], ranges?: Range[] }} Collection
 * @typedef {{ name: Uint8Array, value: Uint8Array, nameBytes: number, valueBytes: number }} Element
 */

/**
 * `null` if the value is not a collection.
 * @param {Uint8Array} value
 * @returns {Collection | null}
 */
export function collectionOf(value) {
  const header = String.fromCharCode(...value.subarray(0, HEADER_BYTES));
  const [, name = '', layout] = /^\0raftmap (hash|set |zset|list|strm) ([1-9])\0$/.exec(header) ?? [];
  if (!name) return null;
  const [type, reader] = [TYPES[name], new Reader(value.subarray(HEADER_BYTES))];
  return unlessMalformed(() => {
    if (layout === '1') return inline(type, reader);
    const length = Number(reader.littleEndian(8));
    // The time at which work is due.
    if (reader.length > 0) reader.take(8);
    return { type, length, ranges: length > 0 ? rangesOf(type, layout, reader) : [] };
  });
}

/**
 * One line for each of the first items of a collection.
 * @param {Collection} collection
 * @param {(ranges: Range[]) => Promise<Element[]>} read
 */
export async function linesOf({ type, lines, ranges = [] }, read) {
  if (lines) return lines;
  const elements = await read(ranges);
  const digests = type === 'sorted set' ? elements.filter(({ value }) => value.length > 0) : [];
  const names = digests.map(({ value }) => rowName(LONG_MEMBERS, value));
  const longMembers = names.length > 0 ? await read(names.map((start) => ({ start, end: next(start) }))) : [];
  return elements.map((element, index) => unlessMalformed(() => {
    const [name, row] = [new Reader(element.name, element.nameBytes), new Reader(element.value, element.valueBytes)];
    name.take(1);
    if (type === 'list') return `${index}  ${row.label()}`;
    if (type === 'stream') return entryLine(name, row);
    if (type !== 'sorted set') return pairLine(type, row.string(), row);
    if (row.length === 0) return `${name.score()}  ${name.label()}`;
    const long = longMembers.find((member) => isEqual(member.name.subarray(1), row.known));
    return `${name.score()}  ${long ? new Reader(long.value, long.valueBytes).label() : '…'}`;
  }) ?? 'malformed element');
}

/**
 * @template T
 * @param {() => T} decode
 */
function unlessMalformed(decode) {
  try {
    return decode();
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/**
 * @param {string} type
 * @param {Reader} reader
 */
function inline(type, reader) {
  const lines = [];
  let length = 0;
  for (; reader.length > 0; length += 1) {
    const [item, value] = [reader.string(), type === 'list' ? null : reader.string()];
    if (length < SHOWN) lines.push(value ? pairLine(type, item, value) : `${length}  ${item.label()}`);
  }
  return { type, length, lines };
}

/**
 * @param {string} type
 * @param {string | undefined} layout
 * @param {Reader} header
 * @returns {Range[]}
 */
function rangesOf(type, layout, header) {
  if (type === 'list') return runsOf(header, layout === '4');
  if (type === 'stream') return [{ start: rowName(ITEMS, header.take(16)), end: rowName(ITEMS + 1) }];
  if (type !== 'sorted set') return [{ start: rowName(ITEMS), end: rowName(ITEMS + 1) }];
  // The members are between the removed ranges.
  const ranges = [];
  let start = rowName(ORDER);
  for (let count = layout === '2' ? 0n : header.littleEndian(4); count > 0n && ranges.length < SHOWN; count -= 1n) {
    ranges.push({ start, end: rowName(ORDER, header.string().known) });
    start = rowName(ORDER, header.string().known);
    header.take(8);
  }
  return [...ranges, { start, end: rowName(ORDER + 1) }].slice(0, SHOWN);
}

/**
 * The first runs of a list, up to one in which removed items may still have rows.
 * @param {Reader} header
 * @param {boolean} hasHoles
 */
function runsOf(header, hasHoles) {
  const position = () => rowName(ITEMS, header.take(8).toReversed());
  const runs = [];
  for (let count = header.littleEndian(4); count > 0n; count -= 1n) {
    runs.push({ start: position(), end: position() });
    if (hasHoles) header.take(8);
  }
  if (hasHoles) {
    for (let garbage = 2n * header.littleEndian(4); garbage > 0n; garbage -= 1n) header.string();
    const [from, to] = [toHex(position()), toHex(position())];
    const first = runs.findIndex(({ start, end }) => from < to && toHex(start) < to && from < toHex(end));
    if (first >= 0) runs.length = first;
  }
  return runs.slice(0, SHOWN);
}

/**
 * @param {string} type
 * @param {Reader} name
 * @param {Reader} value
 */
function pairLine(type, name, value) {
  if (type === 'hash') return `${name.label()}: ${value.label()}`;
  return type === 'set' ? name.label() : `${value.score()}  ${name.label()}`;
}

/**
 * @param {Reader} id
 * @param {Reader} row
 */
function entryLine(id, row) {
  const parts = [`${id.bigEndian(8)}-${id.bigEndian(8)}`];
  for (let count = row.littleEndian(4); count > 0n; count -= 2n) {
    const field = unlessMalformed(() => pairLine('hash', row.string(), row.string()));
    parts.push(field ?? '…');
    if (field === null) break;
  }
  return parts.join('  ');
}
