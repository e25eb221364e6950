// Looks up the addresses of servers.

"use strict";

const dns = require("node:dns");
const { readFile } = require("node:fs/promises");
const { performance } = require("node:perf_hooks");
const process = require("node:process");

const TIMEOUT_MS = 500; // for each name server

/**
 * Looks up names as the system does, but only while a name server responds.
 *
 * Without one, the system's own lookup takes many seconds. Meanwhile, it blocks one of the few threads that Node.js has, and keeps the
 * process from exiting, even by `process.exit()`.
 */
class Lookup {
  #names = new dns.promises.Resolver({ timeout: TIMEOUT_MS, tries: 1 });
  /** Whether it waits for a name server. */
  isWaiting = false;

  /**
   * The option `lookup` of a socket.
   * @type {import("node:net").LookupFunction}
   */
  find = (host, options, callback) => {
    this.#ask(host).then(
      (found) => {
        if (!found) dns.lookup(host, options, callback);
        else if (options.all) callback(null, found.map((address) => ({ address, family: 4 })));
        else callback(null, found[0], 4);
      },
      (error) => callback(error, ""),
    );
  };

  /**
   * Returns once a name server has said anything about the host. If that took long, another one is silent, for which the system would wait:
   * then these are the addresses.
   * @param {string} host
   */
  async #ask(host) {
    if (host === "localhost" || await isInHostsFile(host)) return undefined;
    const began = performance.now();
    this.isWaiting = true;
    try {
      const found = await this.#names.resolve4(host);
      return performance.now() < began + TIMEOUT_MS ? undefined : found;
    } catch (/** @type {any} */ error) {
      // Other errors are answers, too: the system may know more places to look.
      if (error.code === dns.TIMEOUT || error.code === dns.CANCELLED) throw error;
      return undefined;
    } finally {
      this.isWaiting = false;
    }
  }

  cancel() {
    this.#names.cancel();
  }
}

/** @param {string} host */
async function isInHostsFile(host) {
  const path = process.platform === "win32" ? `${process.env.SystemRoot}/System32/drivers/etc/hosts` : "/etc/hosts";
  const text = await readFile(path, "utf8").catch(() => "");
  const names = text.split("\n").flatMap((line) => line.replace(/#.*/, "").trim().split(/\s+/).slice(1));
  return names.some((name) => name.toLowerCase() === host.toLowerCase());
}

exports.Lookup = Lookup;
