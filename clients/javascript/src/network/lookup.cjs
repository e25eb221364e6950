// Looks up the addresses of servers.

"use strict";

const dns = require("node:dns");
const { readFile } = require("node:fs/promises");
const { performance } = require("node:perf_hooks");
const process = require("node:process");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");

const TIMEOUT_MS = 500; // for each name server
const SLOW_OPTIONS = { timeout: 5000, tries: 3 }; // after that, while a call waits
const FRESH_WAIT_MS = 100; // how long a connection waits for a running lookup before it uses the earlier answer
const SILENCE_PAUSE_MS = 10_000; // between lookups for which no call waits, while no name server responds
const HINTS = process.platform === "win32" ? 0 : dns.ADDRCONFIG; // those of a socket's own lookup

/** @typedef {import("node:dns").LookupAddress[]} Addresses */

/** The last answer for each name, for all clients of the process. @type {Map<string, Addresses>} */
const known = new Map();

/**
 * Looks up names as the system does, but only while a name server responds. An answer is kept until a newer one replaces it, so only the
 * first lookup of a name is waited for. A lookup outlives the connection that has started it.
 *
 * Without a name server, the system's own lookup takes many seconds. Meanwhile, it blocks one of the few threads that Node.js has, and keeps
 * the process from exiting, even by `process.exit()`.
 */
class Lookups {
  #isAwaited;
  /** @type {Map<string, { found: Promise<Addresses>, began: number }>} */
  #running = new Map();
  /** When no name server last responded, by name. @type {Map<string, number>} */
  #silentAt = new Map();
  /** @type {Set<import("node:dns").promises.Resolver>} */
  #resolvers = new Set();
  /** Those of them that take many seconds. @type {Set<import("node:dns").promises.Resolver>} */
  #slowResolvers = new Set();

  /** @param {() => boolean} isAwaited whether a call waits for a connection */
  constructor(isAwaited) {
    this.#isAwaited = isAwaited;
  }

  /**
   * The option `lookup` of a socket.
   * @type {import("node:net").LookupFunction}
   */
  find = (host, options, callback) => {
    this.#addresses(host).then(
      (found) => (options.all ? callback(null, found) : callback(null, found[0].address, found[0].family)),
      (error) => callback(error, ""),
    );
  };

  /** Whether the first lookup of a name is running. @param {string} host */
  isWaitingFor(host) {
    return this.#running.has(host) && !known.has(host);
  }

  /** A lookup keeps the process running, which nothing does for long without a call. */
  cancelSlow() {
    for (const resolver of this.#slowResolvers) resolver.cancel();
  }

  cancel() {
    for (const resolver of this.#resolvers) resolver.cancel();
  }

  /** @param {string} host @returns {Promise<Addresses>} */
  async #addresses(host) {
    const earlier = known.get(host);
    const isPaused = performance.now() < (this.#silentAt.get(host) ?? -Infinity) + SILENCE_PAUSE_MS;
    if (earlier && isPaused && !this.#isAwaited()) return earlier;
    const { found, began } = this.#running.getOrInsertComputed(host, () => this.#start(host));
    if (!earlier) return found;
    const fallback = sleep(Math.max(0, began + FRESH_WAIT_MS - performance.now()), earlier, { ref: false });
    return Promise.race([found.catch(() => earlier), fallback]);
  }

  /** @param {string} host */
  #start(host) {
    const lookUp = async () => {
      try {
        const found = await this.#ask(host) ?? await promisify(dns.lookup)(host, { all: true, hints: HINTS });
        known.set(host, found);
        this.#silentAt.delete(host);
        return found;
      } catch (error) {
        if (isSilence(error)) this.#silentAt.set(host, performance.now());
        throw error;
      } finally {
        this.#running.delete(host);
      }
    };
    return { found: lookUp(), began: performance.now() };
  }

  /**
   * Returns once a name server has said anything about the host. If that took long, the system would wait as long or longer: then these are
   * the addresses.
   * @param {string} host
   */
  async #ask(host) {
    if (host === "localhost" || await isInHostsFile(host)) return undefined;
    const began = performance.now();
    try {
      const found = await this.#resolve(host, false).catch((error) => {
        if (error.code !== dns.TIMEOUT || !this.#isAwaited()) throw error;
        return this.#resolve(host, true);
      });
      return performance.now() < began + TIMEOUT_MS ? undefined : found.map((address) => ({ address, family: 4 }));
    } catch (error) {
      // Other errors are answers, too: the system may know more places to look.
      if (isSilence(error)) throw error;
      return undefined;
    }
  }

  /** @param {string} host @param {boolean} isSlow */
  async #resolve(host, isSlow) {
    const resolver = new dns.promises.Resolver(isSlow ? SLOW_OPTIONS : { timeout: TIMEOUT_MS, tries: 1 });
    this.#resolvers.add(resolver);
    if (isSlow) this.#slowResolvers.add(resolver);
    try {
      return await resolver.resolve4(host);
    } finally {
      this.#resolvers.delete(resolver);
      this.#slowResolvers.delete(resolver);
    }
  }
}

/** Whether a lookup has ended because no name server responded. @param {any} error */
const isSilence = (error) => error?.code === dns.TIMEOUT || error?.code === dns.CANCELLED;

/** @param {string} host */
async function isInHostsFile(host) {
  const path = process.platform === "win32" ? `${process.env.SystemRoot}/System32/drivers/etc/hosts` : "/etc/hosts";
  const text = await readFile(path, "utf8").catch(() => "");
  const names = text.split("\n").flatMap((line) => line.replace(/#.*/, "").trim().split(/\s+/).slice(1));
  return names.some((name) => name.toLowerCase() === host.toLowerCase());
}

exports.Lookups = Lookups;
exports.isSilence = isSilence;
