// Transactions: what they return, and how they wait for their conditions.

"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { isRecord, kindOf, requireArray } = require("./arguments.cjs");
const { uptimeMs } = require("./clock.cjs");
const { entryIn } = require("./data.cjs");
const { withJson } = require("./json.cjs");

/** @typedef {import("./data.cjs").Condition} Condition */
/** @typedef {import("./data.cjs").Operation} Operation */
/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./client.cjs").TransactionResult} TransactionResult */
/** @typedef {import("./typed/store.cjs").Requests} Requests */
/** @typedef {{ conditions: Condition[], then: Operation[], otherwise: Operation[], waitMs?: number }} Transaction */

// Milliseconds. A server that is cut off from the others does not see that the conditions hold: after a while, another one is asked.
const WAIT_AT_ONCE = 20_000;
// Pauses after answers that come too early. They double.
const PAUSE_FIRST = 10;
const PAUSE_MAX = 500;

/** JSON would leave a function out, and the transaction would succeed without it. @param {unknown[]} list @param {"conditions" | "operations"} items */
function checkList(list, items) {
  requireArray(list, "transact", items);
  for (const [at, item] of list.entries()) {
    const kind = !isRecord(item) || "then" in item ? kindOf(item) : `one of the ${"key" in item ? "conditions" : "operations"}`;
    if (kind !== `one of the ${items}`) throw new TypeError(`transact needs an array of ${items}, but item ${at + 1} is ${kind}`);
  }
}

/**
 * Runs a transaction once.
 * @param {Requests} calls
 * @param {Transaction} transaction
 * @param {CallOptions} options
 * @returns {Promise<TransactionResult>}
 */
async function run(calls, transaction, options) {
  const { conditions, then, otherwise } = transaction;
  checkList(conditions, "conditions");
  for (const operations of [then, otherwise]) checkList(operations, "operations");
  if (conditions.length + then.length + otherwise.length === 0) {
    return calls.answer(withJson({ succeeded: true, revision: 0n, entries: [], results: [] }));
  }
  const done = await calls.write("Map/Txn", transaction, options);
  const ran = done.succeeded ? transaction.then : transaction.otherwise;
  /** @type {import("./client.cjs").OperationResult[]} */
  const results = (done.results ?? []).map((/** @type {any} */ { entry, deleted = false, previous }) => ({
    entry: entryIn({ entry }),
    deleted,
    previous: entryIn({ entry: previous }),
  }));
  const entries = results.filter((_, at) => ran[at].get !== undefined).map(({ entry }) => entry);
  return withJson({ succeeded: done.succeeded ?? false, revision: BigInt(done.revision), entries, results });
}

/**
 * Runs a transaction once its conditions hold, or after `waitMs` whether they do or not.
 * @param {Requests} calls
 * @param {Transaction} transaction
 * @param {number} waitMs
 * @param {CallOptions} options
 */
async function runWhenTrue(calls, transaction, waitMs, options) {
  const until = uptimeMs() + waitMs;
  for (let pauseMs = PAUSE_FIRST; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MAX)) {
    const asked = uptimeMs();
    const atOnceMs = Math.max(0, Math.min(until - asked, WAIT_AT_ONCE));
    const result = await run(calls, { ...transaction, waitMs: Math.ceil(atOnceMs) }, options);
    const now = uptimeMs();
    if (result.succeeded || now >= until) return result;
    // The server does not wait in an attempt that was repeated. If the signal ends the pause, the next call says so.
    if (now < asked + atOnceMs) await sleep(Math.min(pauseMs, until - now), undefined, { signal: options.signal }).catch(() => {});
  }
}

exports.run = run;
exports.runWhenTrue = runWhenTrue;
