// Looks up the addresses of servers with the system's resolver, for all clients of the process.
//
// An answer is kept until a newer one replaces it, so only the first lookup of a name is waited for. A lookup cannot be cancelled, and
// occupies one of the few threads of Node.js, so only one runs for each name. It outlives the connection that has started it.

"use strict";

const dns = require("node:dns");
const { performance } = require("node:perf_hooks");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");

const FRESH_WAIT_MS = 100; // how long a connection waits for a running lookup before it uses the earlier answer

/** @typedef {import("node:dns").LookupAddress[]} Addresses */

/** The last answer for each name. @type {Map<string, Addresses>} */
const known = new Map();
/** @type {Map<string, { found: Promise<Addresses>, began: number }>} */
const running = new Map();

/**
 * The option `lookup` of a socket.
 * @type {import("node:net").LookupFunction}
 */
const lookup = (host, options, callback) => {
  addresses(host, options).then(
    (found) => (options.all ? callback(null, found) : callback(null, found[0].address, found[0].family)),
    (error) => callback(error, ""),
  );
};

/** Whether the first lookup of a name is running. @param {string} host */
const isLookingUp = (host) => running.has(host) && !known.has(host);

/** @param {string} host @param {import("node:dns").LookupOptions} options @returns {Promise<Addresses>} */
function addresses(host, options) {
  const earlier = known.get(host);
  const { found, began } = running.getOrInsertComputed(host, () => ({ found: refresh(host, options), began: performance.now() }));
  if (!earlier) return found;
  const fallback = sleep(Math.max(0, began + FRESH_WAIT_MS - performance.now()), earlier, { ref: false });
  return Promise.race([found.catch(() => earlier), fallback]);
}

/** @param {string} host @param {import("node:dns").LookupOptions} options */
async function refresh(host, options) {
  try {
    const found = /** @type {Addresses} */ (await promisify(dns.lookup)(host, { ...options, all: true }));
    known.set(host, found);
    return found;
  } finally {
    running.delete(host);
  }
}

exports.isLookingUp = isLookingUp;
exports.lookup = lookup;
