// Runs `update` and `transact`: reads the keys, writes the changes if the keys are still the same, and starts again if they are not.

"use strict";

const { performance } = require("node:perf_hooks");
const { setTimeout: sleep } = require("node:timers/promises");
const { get } = require("../data.cjs");
const { NotApplied } = require("../errors.cjs");
const { draft, unchanged } = require("./draft.cjs");

// Milliseconds.
const PAUSE_MAX = 100;
const YOUNG = 500; // an older call no longer pauses, so that it wins against new ones

/** @typedef {import("../client.cjs").CallOptions} CallOptions */
/** @typedef {import("../data.cjs").Entry} Entry */
/**
 * The map behind a typed map, and what the typed maps of one client share.
 * @typedef {object} Source
 * @property {import("../client.cjs").Client} client
 * @property {string} name
 * @property {number} timeoutMs
 * @property {import("./key-turns.cjs").KeyTurns} turns
 */

/**
 * How long to pause after a conflict. With 0, the call continues at once with the entries that its transaction returned.
 * @param {number} conflicts
 * @param {number} ageMs
 * @param {number} chance from 0 to 1
 */
const pauseAfter = (conflicts, ageMs, chance) => (conflicts < 2 || ageMs >= YOUNG ? 0 : chance * Math.min(2 ** conflicts, PAUSE_MAX));

/**
 * @template K, V, R
 * @param {Source} source
 * @param {import("./coding.cjs").Coding<K, V>} coding
 * @param {K[]} named
 * @param {(values: Map<K, V>) => R} change
 * @param {CallOptions} options
 * @returns {Promise<R>}
 */
async function transact({ client, name, turns, timeoutMs: defaultMs }, coding, named, change, options) {
  const keys = new Map(named.map((key) => [key, coding.encodeKey(key)]));
  const stored = [...keys.values()];
  const { timeoutMs = defaultMs, signal } = options;
  return await turns.run(name, stored, { timeoutMs, signal }, async (leftMs) => {
    const began = performance.now();
    let entries = await client.getMany(stored, { ...options, timeoutMs: Math.ceil(leftMs) });
    for (let conflicts = 1; ; conflicts += 1) {
      const { result, operations } = draft(coding, keys, entries, change);
      if (operations.length === 0) return result;
      // It has a whole timeout: with only the rest, a call with many conflicts would end with an unknown outcome.
      const written = await write(client, stored, entries, operations, options);
      turns.answered();
      if (written.succeeded) return result;

      const ageMs = performance.now() - began;
      if (ageMs >= timeoutMs) throw tooBusy(coding.describe([...keys.keys()]), conflicts, timeoutMs);
      const pauseMs = pauseAfter(conflicts, ageMs, Math.random());
      if (pauseMs > 0) await sleep(pauseMs);
      entries = pauseMs > 0 ? await client.getMany(stored, options) : written.entries;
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

exports.pauseAfter = pauseAfter;
exports.transact = transact;
