// Runs `update` and `transact`: reads the keys, writes the changes if the keys are still the same, and starts again if they are not.

"use strict";

const { performance } = require("node:perf_hooks");
const { setTimeout: sleep } = require("node:timers/promises");
const { get } = require("../data.cjs");
const { NotApplied } = require("../errors.cjs");
const { draft, unchanged } = require("./draft.cjs");

// The longest pause after conflicts: in round trips, and as a share of the timeout.
const PAUSE_ROUND_TRIPS = 64;
const PAUSE_SHARE = 0.1;

/** @typedef {import("../client.cjs").CallOptions} CallOptions */
/** @typedef {import("../data.cjs").Entry} Entry */
/**
 * The map behind a typed map, and what the typed maps of one client share.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {{ get(key: string, options: CallOptions): Promise<any> }} calls Those of the client, whose type needs Node's.
 * @property {() => { client: import("../client.cjs").Client, home: { isLeft: boolean } }} pin A client for the current cluster only.
 * @property {string} name
 * @property {number} timeoutMs
 * @property {import("./key-turns.cjs").KeyTurns} turns
 */

/**
 * Whether a call pauses after this many conflicts. It makes 2 attempts in a row, then 3, then 4. An attempt that follows a conflict at
 * once needs no read, so it beats new calls, and a longer series beats shorter ones.
 * @param {number} conflicts
 */
function endsSeries(conflicts) {
  let end = 2;
  for (let length = 3; end < conflicts; length += 1) end += length;
  return end === conflicts;
}

/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {CallOptions} options
 * @returns {Promise<R>}
 */
async function transact({ client, pin, name, turns, timeoutMs: defaultMs }, coding, named, change, options) {
  const keys = new Map(named.map((key) => [key, coding.encodeKey(key)]));
  const stored = [...keys.values()];
  const { timeoutMs = defaultMs, signal } = options;
  return await turns.run(name, stored, { timeoutMs, signal }, async (leftMs) => {
    const began = performance.now();
    let pinned = pin(); // in another cluster, the same revision of a key can have another value
    let entries = await client.getMany(stored, { ...options, timeoutMs: Math.ceil(leftMs) });
    for (let conflicts = 1, roundTripMs = Infinity; ; conflicts += 1) {
      const { result, operations } = draft(coding, keys, entries, change);
      if (operations.length === 0) return result;
      const sent = performance.now();
      // It has a whole timeout: with only the rest, a call with many conflicts would end with an unknown outcome.
      const written = await write(pinned.client, stored, entries, operations, options).catch(async (error) => {
        if (!(error instanceof NotApplied && pinned.home.isLeft)) throw error;
        pinned = pin();
        return { succeeded: false, entries: await client.getMany(stored, options) };
      });
      turns.answered();
      if (written.succeeded) return result;

      if (performance.now() - began >= timeoutMs) throw tooBusy(coding.describe([...keys.keys()]), conflicts, timeoutMs);
      // The shortest one, because others may include an election.
      roundTripMs = Math.min(roundTripMs, performance.now() - sent);
      const pauses = endsSeries(conflicts);
      if (pauses) await sleep(Math.random() * Math.min(PAUSE_ROUND_TRIPS * roundTripMs, PAUSE_SHARE * timeoutMs));
      entries = pauses ? await client.getMany(stored, options) : written.entries;
    }
  });
}

/**
 * Runs the operations if the entries are unchanged, and otherwise reads them again.
 * @param {import("../client.cjs").Client} client
 * @param {string[]} keys
 * @param {(Entry | undefined)[]} entries
 * @param {object[]} operations
 * @param {CallOptions} options
 */
async function write(client, keys, entries, operations, options) {
  const { revisions, expiries } = unchanged(keys, entries);
  const reads = keys.map((key) => get(key));
  try {
    return await client.transact([...revisions, ...expiries], operations, reads, options);
  } catch (error) {
    // The first release does not know conditions on the expiry, but cannot change one without a new revision either.
    if (!(error instanceof NotApplied && error.field === "conditions.expected")) throw error;
    return await client.transact(revisions, operations, reads, options);
  }
}

/** @param {string} keys @param {number} conflicts @param {number} timeoutMs */
function tooBusy(keys, conflicts, timeoutMs) {
  const reason = `other writers kept changing ${keys}; gave up after ${conflicts} conflicts in ${timeoutMs} ms`;
  return new NotApplied({ reason, code: "DEADLINE", field: "", limit: 0, server: "", attempts: 0, isFinal: false });
}

exports.endsSeries = endsSeries;
exports.transact = transact;
