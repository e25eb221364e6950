// Decodes the lists and streams of the Redis port. docs/format.md describes their layouts.

import { fromBase64, keyLabel, next, toBase64 } from './bytes.js';
import { stream } from './call.js';

const HEADER_BYTES = 16;
/** How many items are shown, and how much is read in search of them. */
const SHOWN = 100;
const READ_BYTES = 4 << 20;

/** Reads numbers and strings one after the other. Throws a `RangeError` at the end of its bytes. */
class Reader {
  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    this.rest = bytes;
  }

  /** @param {number} count */
  take(count) {
    if (count > this.rest.length) throw new RangeError('the value is cut short');
    const taken = this.rest.subarray(0, count);
    this.rest = this.rest.subarray(count);
    return taken;
  }

  /** @param {number} size */
  bigEndian(size) {
    return this.take(size).reduce((number, byte) => (number << 8n) + BigInt(byte), 0n);
  }

  /** @param {number} size */
  littleEndian(size) {
    return this.take(size).reduceRight((number, byte) => (number << 8n) + BigInt(byte), 0n);
  }

  string() {
    return this.take(Number(this.littleEndian(4)));
  }

  varintString() {
    for (let [length, factor] = [0, 1]; ; factor *= 128) {
      const [byte] = this.take(1);
      length += (byte % 128) * factor;
      if (byte < 128) return this.take(length);
    }
  }
}

/**
 * `names` has the numbers that name the rows of the first items of a list. A stream has those from `first` on.
 * @typedef {{ type: 'list' | 'stream', length: number, items?: Uint8Array[], names?: bigint[], first?: bigint }} Queue
 */

/**
 * `null` if the value is neither a list nor a stream.
 * @param {Uint8Array} value
 * @returns {Queue | null}
 */
export function queueOf(value) {
  const header = String.fromCharCode(...value.subarray(0, HEADER_BYTES));
  const reader = new Reader(value.subarray(HEADER_BYTES));
  try {
    if (header === '\0raftmap list 1\0') {
      const items = [];
      while (reader.rest.length > 0) items.push(reader.string());
      return { type: 'list', length: items.length, items };
    }
    const [length] = [Number(reader.littleEndian(8)), reader.take(8)];
    if (header === '\0raftmap strm 3\0') return { type: 'stream', length, first: reader.bigEndian(16) };
    if (header !== '\0raftmap list 3\0') return null;
    const names = [];
    for (let runs = reader.littleEndian(4); runs > 0n; runs -= 1n) {
      const [start, end] = [reader.littleEndian(8), reader.littleEndian(8)];
      for (let name = start; name < end && names.length < SHOWN; name += 1n) names.push(name);
    }
    return { type: 'list', length, names };
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/** @param {Uint8Array} bytes */
const label = (bytes) => keyLabel(bytes).label;

/**
 * @param {bigint} id
 * @param {Uint8Array} row
 */
function entryLine(id, row) {
  const reader = new Reader(row);
  const field = () => `${label(reader.string())}: ${label(reader.string())}`;
  const fields = [];
  for (let count = reader.littleEndian(4); count > 0n; count -= 2n) fields.push(field());
  return `${id >> 64n}-${BigInt.asUintN(64, id)}  ${fields.join('  ')}`;
}

/**
 * One line for each of the first items of an entry that is a list or a stream.
 * @param {{ map: string, key: Uint8Array, value: Uint8Array }} entry
 * @param {{ isStale: boolean, signal: AbortSignal }} options
 * @returns {Promise<string[]>}
 */
export async function firstLines({ map, key, value }, { isStale, signal }) {
  let [queue, bytes] = [queueOf(value), 0];
  /** @type {Map<bigint, Uint8Array>} */
  const rows = new Map();
  const request = { map, start: toBase64(key), end: toBase64(next(key)), elements: true, ...(isStale && { consistency: 'STALE' }) };
  for await (const { entries = [] } of queue?.items ? [] : stream('Map/Scan', request, { signal })) {
    for (const { revision, value = '' } of entries) {
      const reader = new Reader(fromBase64(value) ?? new Uint8Array());
      bytes += reader.rest.length;
      // The key comes first. It may have changed meanwhile.
      if (revision) queue = queueOf(reader.take(reader.rest.length));
      while (reader.rest.length > 0) {
        const [name, , row] = [new Reader(reader.varintString()), reader.take(1), reader.varintString()];
        const number = name.take(1)[0] === 0 ? name.bigEndian(name.rest.length) : -1n;
        if (queue?.names?.includes(number) ?? number >= (queue?.first ?? 0n)) rows.set(number, row);
      }
    }
    if (rows.size >= SHOWN || bytes > READ_BYTES) break;
  }
  if (queue?.type === 'stream') return [...rows].slice(0, SHOWN).map(([id, row]) => entryLine(id, row));
  const items = queue?.items ?? queue?.names?.map((name) => rows.get(name)) ?? [];
  return items.flatMap((item, index) => (item ? [`${index}  ${label(item)}`] : []));
}
