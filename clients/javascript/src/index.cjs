/// <reference path="./disposable.d.ts" preserve="true" />
// The client of raftmap for Node.js. It is written for `require`, which all of Node.js, Jest and the bundlers have; index.js is for `import`.
// Both load the same classes. Timers are those of Node.js, also where Jest has replaced the global ones.
//
//   client.cjs       the public calls, with scan.cjs, lock.cjs and transaction.cjs
//   typed/           typed maps and their transactions, which use these calls
//   watch/           watches and mirrors
//   calls.cjs        the requests to one map, with ranges.cjs and loop.cjs for scans, and sessions.cjs for writes
//   runner.cjs       retries a request as attempts.cjs decides, after throttle.cjs has admitted it
//   network/         finds the servers, keeps the connections, and speaks the Connect protocol
//   testing/         temporary servers; isolation.cjs keeps tests from real clusters
//
// The other files check arguments, convert data, and wait.

"use strict";

const { Client } = require("./client.cjs");
const { absent, add, del, exists, extend, get, hasRevision, hasValue, present, put } = require("./data.cjs");
const { readCertificates } = require("./environment.cjs");
const { DecodeError, NotApplied, NotFree, OutcomeUnknown, RaftmapError } = require("./errors.cjs");
const { outsideTransaction } = require("./outside.cjs");

/** @typedef {import("./client.cjs").ClientOptions} ClientOptions */
/** @typedef {import("./client.cjs").CallOptions} CallOptions */
/** @typedef {import("./client.cjs").Credentials} Credentials */
/** @typedef {import("./client.cjs").ReadOptions} ReadOptions */
/** @typedef {import("./client.cjs").ScanOptions} ScanOptions */
/** @typedef {import("./client.cjs").PutOptions} PutOptions */
/** @typedef {import("./client.cjs").WriteManyOptions} WriteManyOptions */
/** @typedef {import("./client.cjs").TransactOptions} TransactOptions */
/** @typedef {import("./client.cjs").TransactionResult} TransactionResult */
/** @typedef {import("./client.cjs").OperationResult} OperationResult */
/** @typedef {import("./client.cjs").WatchOptions} WatchOptions */
/** @typedef {import("./client.cjs").Member} Member */
/** @typedef {import("./data.cjs").Data} Data */
/** @typedef {import("./data.cjs").Entry} Entry */
/** @typedef {import("./data.cjs").NewEntry} NewEntry */
/** @typedef {import("./data.cjs").Range} Range */
/** @typedef {import("./data.cjs").Condition} Condition */
/** @typedef {import("./data.cjs").Operation} Operation */
/** @typedef {import("./lock.cjs").Lock} Lock */
/** @typedef {import("./lock.cjs").LockOptions} LockOptions */
/** @typedef {import("./watch/mirror.cjs").Mirror} Mirror */
/** @template [Item=Entry] @typedef {import("./scan.cjs").Scan<Item>} Scan */
/** @typedef {import("./watch/watching.cjs").Watching} Watching */
/** @typedef {import("./watch/watch.cjs").Change} Change */
/** @typedef {import("./watch/watch.cjs").ChangeKind} ChangeKind */
/** @typedef {import("./watch/watch.cjs").Changes} Changes */
/** @template V @typedef {import("./typed/coding.cjs").Codec<V>} Codec */
/** @template K @typedef {import("./typed/coding.cjs").KeyRange<K>} KeyRange */
/** @template V @typedef {import("./typed/coding.cjs").TypedOptions<V>} TypedOptions */
/** @template K, V @typedef {import("./typed/map.cjs").TypedMap<K, V>} TypedMap */
/** @typedef {import("./typed/tx.cjs").Transaction} Transaction */
/** @template K, V @typedef {import("./typed/mirror.cjs").TypedMirror<K, V>} TypedMirror */
/** @template K, V @typedef {import("./typed/watch.cjs").TypedChange<K, V>} TypedChange */
/** @template K, V @typedef {import("./typed/watch.cjs").TypedChanges<K, V>} TypedChanges */
/** @template K, V @typedef {import("./typed/watch.cjs").TypedWatch<K, V>} TypedWatch */

exports.Client = Client;
exports.DecodeError = DecodeError;
exports.NotApplied = NotApplied;
exports.NotFree = NotFree;
exports.OutcomeUnknown = OutcomeUnknown;
exports.RaftmapError = RaftmapError;
exports.absent = absent;
exports.add = add;
exports.del = del;
exports.exists = exists;
exports.extend = extend;
exports.get = get;
exports.hasRevision = hasRevision;
exports.hasValue = hasValue;
exports.outsideTransaction = outsideTransaction;
exports.present = present;
exports.put = put;
exports.readCertificates = readCertificates;
