// The process of a temporary server: `raftmap dev --for-test`.
//
// The server prints its addresses when it is ready. When its input ends, it deletes its data and exits. Only this process has the other end
// of that input, so the system ends it even if this process is killed.

"use strict";

const { spawn } = require("node:child_process");
const process = require("node:process");
const { clearTimeout, setTimeout } = require("node:timers");
const { getSystemErrorMap } = require("node:util");
const { parseJson } = require("../json.cjs");
const { HOW_TO_INSTALL } = require("./program.cjs");

/** To start, and to stop. Generous, because a busy machine must not fail a test. */
const TIMEOUT_MS = 60_000;
/** To exit after a start that failed. */
const GRACE_MS = 5000;
/** The most characters that are kept of the server's output. */
const OUTPUT_MAX = 4096;

/** @typedef {{ endpoint: string, redis: string, etcd: string }} Addresses */

class ServerProcess {
  #name;
  #child;
  #log = "";
  /** Such as "exited with code 1". @type {Promise<string>} */
  #exit;
  /** @type {Promise<void> | undefined} */
  #stopping;

  /** @param {import("./program.cjs").Program} program */
  constructor({ path, origin }) {
    this.#name = `${path} (from ${origin})`;
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RAFTMAP_")));
    try {
      this.#child = spawn(path, ["dev", "--for-test"], { env });
    } catch (error) {
      throw this.#cannotRun(error);
    }
    this.#exit = new Promise((resolve) => {
      this.#child.on("close", (code, signal) => resolve(signal ? `was killed by ${signal}` : `exited with code ${code}`));
    });
  }

  /** Waits for the server's addresses. From then on, it does not keep this process running. @returns {Promise<Addresses>} */
  async ready(timeoutMs = TIMEOUT_MS) {
    const child = this.#child;
    await new Promise((resolve, reject) => child.on("spawn", resolve).on("error", (error) => reject(this.#cannotRun(error))));
    child.stderr.setEncoding("utf8").on("data", (text) => (this.#log = (this.#log + text).slice(-OUTPUT_MAX)));
    const line = await within(timeoutMs, firstLine(child.stdout));
    const addresses = addressesIn(line);
    if (addresses) {
      for (const handle of this.#handles) handle.unref();
      return addresses;
    }
    const exit = await this.#waitForExit(Math.min(GRACE_MS, timeoutMs));
    if (line === undefined) throw this.#error(`was not ready within ${timeoutMs / 1000} s`);
    if (line) throw this.#error(`printed "${line.trim()}" instead of its addresses`, HOW_TO_INSTALL);
    throw this.#error(`${exit ?? "closed its output"} before it was ready`);
  }

  /** Only the first call reports a failure. */
  async stop(timeoutMs = TIMEOUT_MS) {
    if (this.#stopping) return await this.#stopping.catch(() => {});
    this.#stopping = this.#waitForExit(timeoutMs).then((exit) => {
      if (exit === undefined) throw this.#error(`did not stop within ${timeoutMs / 1000} s, and was killed`);
      if (this.#child.exitCode !== 0) throw this.#error(`${exit} during the test`);
    });
    await this.#stopping;
  }

  /** Ends the server's input, and returns how it exited; nothing if it had to be killed. @param {number} ms */
  async #waitForExit(ms) {
    for (const handle of this.#handles) handle.ref();
    this.#child.stdin.destroy();
    const exit = await within(ms, this.#exit);
    if (exit !== undefined) return exit;
    this.#child.kill("SIGKILL");
    // A process that it has started can keep these open.
    for (const stream of this.#child.stdio) stream?.destroy();
    await within(ms, this.#exit);
    return undefined;
  }

  /** What keeps this process running. */
  get #handles() {
    return [this.#child, .../** @type {import("node:net").Socket[]} */ ([this.#child.stdin, this.#child.stdout, this.#child.stderr])];
  }

  /** @param {any} error */
  #cannotRun(error) {
    const reason = getSystemErrorMap().get(error.errno)?.[1] ?? error.message;
    return new Error(`cannot run ${this.#name}: ${reason}.\n${HOW_TO_INSTALL}`);
  }

  /** @param {string} problem */
  #error(problem, advice = "") {
    return new Error([`${this.#name} ${problem}.`, this.#log.trim(), advice].filter(Boolean).join("\n"));
  }
}

/** Empty if the stream ends without output. @param {import("node:stream").Readable} stream @returns {Promise<string>} */
function firstLine(stream) {
  let text = "";
  return new Promise((resolve) => {
    stream.setEncoding("utf8").on("close", () => resolve(text)).on("data", (more) => {
      text = (text + more).slice(0, OUTPUT_MAX);
      if (text.includes("\n") || text.length === OUTPUT_MAX) resolve(text.slice(0, text.indexOf("\n") + 1 || undefined));
    });
  });
}

/** @param {string | undefined} line @returns {Addresses | undefined} */
function addressesIn(line = "") {
  const { endpoint, redis, etcd } = parseJson(line) ?? {};
  return endpoint && redis && etcd ? { endpoint, redis, etcd } : undefined;
}

/** Nothing if it takes longer. @template T @param {number} ms @param {Promise<T>} promise */
async function within(ms, promise) {
  const { promise: timeout, resolve } = /** @type {PromiseWithResolvers<undefined>} */ (Promise.withResolvers());
  const timer = setTimeout(() => resolve(undefined), ms);
  try {
    return await Promise.race([promise, timeout]);
  } finally {
    clearTimeout(timer);
  }
}

exports.ServerProcess = ServerProcess;
