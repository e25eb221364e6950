// The Connect protocol with JSON (https://connectrpc.com/docs/protocol): how requests, responses and errors are written.

"use strict";

const FAILURE = "raftmap.v1.Failure";
const PREFIX_BYTES = 5; // of a message in a stream: flags, and the length of the message
const END_OF_STREAM = 2; // flag of the last message, which can have an error

/** The names of `Failure.Code` in map.proto, by number. */
const CODES = [
  "CODE_UNSPECIFIED", "INVALID", "TOO_LARGE", "OVERLOADED", "NO_LEADER", "NO_QUORUM", "DEADLINE", "LEADERSHIP_LOST", "DISK_FULL",
  "NODE_UNFIT", "SHUTTING_DOWN", "UNAUTHENTICATED", "DENIED", "SESSION_UNKNOWN", "SEQUENCE_FORGOTTEN", "SEQUENCE_REUSED", "BEHIND",
  "SCAN_LOST", "UNSUPPORTED", "NOT_A_NUMBER", "OUT_OF_RANGE",
];
const NOT_APPLIED = 1;

/**
 * Why a server did not answer: `Failure` in map.proto.
 * @typedef {object} Failure
 * @property {string} reason
 * @property {boolean} isNotApplied
 * @property {string} code
 * @property {string} field
 * @property {number} limit
 * @property {number} retryAfterMs
 */

/**
 * The failure in an error of Connect. Nothing if there is none: then the error does not come from a raftmap server.
 * @param {any} error
 * @returns {Failure | undefined}
 */
function failureIn(error) {
  const details = Array.isArray(error?.details) ? error.details : [];
  const detail = details.find((/** @type {any} */ { type }) => type === FAILURE);
  if (!detail) return undefined;
  const fields = readFields(Buffer.from(`${detail.value}`, "base64"));
  const text = (/** @type {number} */ number) => `${fields.get(number) ?? ""}`;
  const integer = (/** @type {number} */ number) => Number(fields.get(number) ?? 0);
  return {
    reason: text(1),
    isNotApplied: integer(2) === NOT_APPLIED,
    code: CODES[integer(4)] ?? `${integer(4)}`,
    field: text(5),
    limit: integer(6),
    retryAfterMs: integer(7),
  };
}

/**
 * The failure in a response of a pipeline, where it is JSON.
 * @param {{ reason?: string, outcome?: string, code?: string | number, field?: string, limit?: string, retryAfterMs?: number }} message
 * @returns {Failure}
 */
function failureOf({ reason = "", outcome, code = CODES[0], field = "", limit = "0", retryAfterMs = 0 }) {
  return { reason, isNotApplied: outcome === "NOT_APPLIED", code: `${code}`, field, limit: Number(limit), retryAfterMs };
}

/**
 * The fields of a protobuf message that has only text and integers. Other fields are newer than this client, and are skipped.
 * @param {Buffer} bytes
 */
function readFields(bytes) {
  /** @type {Map<number, Buffer | bigint>} */
  const fields = new Map();
  let at = 0;
  const readInteger = () => {
    let value = 0n;
    for (let shift = 0n; at < bytes.length; shift += 7n) {
      const byte = bytes[at++];
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) break;
    }
    return value;
  };
  while (at < bytes.length) {
    const tag = Number(readInteger());
    const kind = tag & 7;
    if (kind === 0) {
      fields.set(tag >> 3, readInteger());
    } else {
      const length = kind === 2 ? Number(readInteger()) : kind === 1 ? 8 : 4;
      if (kind === 2) fields.set(tag >> 3, bytes.subarray(at, at + length));
      at += length;
    }
  }
  return fields;
}

/** A message as it stands in a stream. @param {string} text @returns {import("../data.cjs").Bytes} */
function envelope(text) {
  const message = Buffer.from(text);
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

/** Reads the messages of a stream, whatever pieces they arrive in. */
class Envelopes {
  /** @type {Buffer[]} */
  #pieces = [];
  #length = 0;

  /** Whether no part of a message is waiting for its rest. */
  get isEmpty() {
    return this.#length === 0;
  }

  /** @param {Uint8Array} piece */
  add(piece) {
    this.#pieces.push(/** @type {Buffer} */ (piece));
    this.#length += piece.length;
  }

  /** The next message, once all of it has arrived. `isEnd`: it is the last one, and at most has an error. */
  next() {
    if (this.#length < PREFIX_BYTES) return undefined;
    if (this.#pieces[0].length < PREFIX_BYTES) this.#pieces = [Buffer.concat(this.#pieces)];
    const end = PREFIX_BYTES + this.#pieces[0].readUInt32BE(1);
    if (this.#length < end) return undefined;
    const all = this.#pieces.length === 1 ? this.#pieces[0] : Buffer.concat(this.#pieces);
    this.#pieces = end < all.length ? [all.subarray(end)] : [];
    this.#length -= end;
    return { isEnd: (all[0] & END_OF_STREAM) !== 0, message: JSON.parse(all.toString("utf8", PREFIX_BYTES, end)) };
  }
}

exports.envelope = envelope;
exports.Envelopes = Envelopes;
exports.failureIn = failureIn;
exports.failureOf = failureOf;
