// Clusters of real servers, each in a process of its own, that live as long as a test.
// The tests of the console and of the Redis and etcd libraries use them, too.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, openSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const PROGRAM = process.env.RAFTMAP_BIN ?? "raftmap";
/** Longer than any expected event takes. */
export const PATIENCE_MS = 60_000;
const run = promisify(execFile);

// What the tests themselves run with would change what the servers do.
const environment = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RAFTMAP_")));

/**
 * What `look` returns once that is truthy. An error counts as not yet.
 * @template T
 * @param {string} what
 * @param {() => T | Promise<T>} look
 */
export async function until(what, look) {
  const deadline = performance.now() + PATIENCE_MS;
  for (let cause; ; await sleep(20)) {
    try {
      const seen = await look();
      if (seen) return seen;
    } catch (error) {
      cause = error;
    }
    if (performance.now() > deadline) throw new Error(`waited ${PATIENCE_MS} ms until ${what}`, { cause });
  }
}

/**
 * Runs callers without a pause until `action` has ended.
 * @template T
 * @param {(() => Promise<unknown>)[]} callers
 * @param {() => Promise<T>} action
 */
export async function whileBusy(callers, action) {
  let isOver = false;
  const busy = callers.map(async (call) => {
    while (!isOver) await call();
  });
  return (await Promise.all([action().finally(() => (isOver = true)), ...busy]))[0];
}

// Below the ports that the system gives to connections, apart from those of other tests, and none twice.
let lastPort = Number(process.env["LOWEST_PORT"] ?? 24_000) + Math.floor(Math.random() * 3000);

/** Ports that nobody listens on. @param {number} count */
export async function freePorts(count) {
  /** @type {number[]} */
  const ports = [];
  while (ports.length < count) {
    lastPort += 1;
    const holder = createServer().listen(lastPort, "127.0.0.1");
    const isFree = await once(holder, "listening").then(() => true, () => false);
    if (!isFree) continue;
    ports.push(lastPort);
    await once(holder.close(), "close");
  }
  return ports;
}

export class Cluster {
  /** @type {string} */
  #folder;
  /** @type {string[]} */
  #flags;
  /** @type {string[]} */
  #members = [];
  /** @type {Map<number, import("node:child_process").ChildProcess>} */
  #servers = new Map();

  /**
   * @param {string} folder
   * @param {string[]} addresses where each server listens for clients
   * @param {boolean} insecure
   * @param {string[]} flags
   */
  constructor(folder, addresses, insecure, flags) {
    this.#folder = folder;
    this.addresses = addresses;
    this.insecure = insecure;
    this.#flags = [...(insecure ? ["--insecure"] : ["--certs", this.certs]), ...flags];
  }

  /**
   * Starts `size` servers, which have elected a leader by then.
   *
   * `host` is where they listen for clients. `members` are the client addresses that they tell, if those are others than where they listen;
   * `flags(folder)` are more flags of `raftmap serve`.
   * @param {{ after(end: () => Promise<void>): void }} context
   * @param {{ size?: number, insecure?: boolean, host?: string, members?: string[], listen?: string[],
   *   flags?: (folder: string) => string[] | Promise<string[]> }} [options]
   */
  static async start(context, { size = 3, insecure = false, host = "127.0.0.1", members, listen, flags = () => [] } = {}) {
    const folder = await mkdtemp(join(tmpdir(), "raftmap-js-"));
    const ports = await freePorts(2 * size);
    const addresses = listen ?? ports.slice(size).map((port) => `${host}:${port}`);
    const cluster = new Cluster(folder, addresses, insecure, await flags(folder));
    context.after(() => cluster.#end());

    cluster.#members = (members ?? addresses).flatMap((address, at) => ["--member", `${at + 1}=127.0.0.1:${ports[at]},${address}`]);
    const named = addresses.map((_, at) => ["--server", `${at + 1}=127.0.0.1,::1`]);
    const clients = ["--client", "app", "--client", "client"];
    if (!insecure) await run(PROGRAM, ["certs", "--cluster", "js", "--out", cluster.certs, ...named.flat(), ...clients]);
    for (const id of cluster.ids) await cluster.wipe(id);
    await Promise.all(cluster.ids.map((id) => cluster.revive(id)));
    await cluster.leader();
    return cluster;
  }

  get ids() {
    return this.addresses.map((_, at) => at + 1);
  }

  /** Where a server listens for clients. @param {number} id */
  address(id) {
    return this.addresses[id - 1];
  }

  /** A path in the cluster's temporary folder. @param {string} name */
  file(name) {
    return join(this.#folder, name);
  }

  get certs() {
    return this.file("certs");
  }

  /** @param {number} id */
  #data(id) {
    return this.file(`data-${id}`);
  }

  /** The variables by which clients find it. */
  get environment() {
    const RAFTMAP_ENDPOINTS = this.addresses.join(",");
    if (this.insecure) return { RAFTMAP_ENDPOINTS, RAFTMAP_INSECURE: "true" };
    return { RAFTMAP_ENDPOINTS, RAFTMAP_CERTS: this.certs, RAFTMAP_AS: "app" };
  }

  /** Gives a server that does not run an empty data directory. @param {number} id */
  async wipe(id) {
    await rm(this.#data(id), { recursive: true, force: true });
    await run(PROGRAM, ["init", "--cluster", "js", "--data", this.#data(id), "--id", `${id}`, ...this.#members]);
  }

  /** Replaces an insecure cluster by an empty one, or by one from its backup, at the same addresses. @param {"new" | "restored"} kind */
  async replace(kind) {
    const backup = this.file("backup");
    await Promise.all(this.ids.map((id) => this.kill(id)));
    if (kind === "restored") await run(PROGRAM, ["recover", this.#data(1), "--out", backup, "--yes"]);
    const command = kind === "restored" ? ["restore", backup, "--cluster", "js-2"] : ["init", "--cluster", "js"];
    for (const id of this.ids) {
      await rm(this.#data(id), { recursive: true });
      await run(PROGRAM, [...command, "--data", this.#data(id), "--id", `${id}`, ...this.#members]);
    }
    await Promise.all(this.ids.map((id) => this.revive(id)));
  }

  /** Starts a server that does not run, and waits until it takes requests. @param {number} id */
  async revive(id) {
    const ready = this.file(`ready-${id}`);
    await rm(ready, { force: true });
    const log = openSync(this.file(`log-${id}`), "a");
    const place = ["--data", this.#data(id), "--client-listen", this.address(id)];
    const life = ["--ready-file", ready, "--stop-with-stdin"];
    const server = spawn(PROGRAM, ["serve", ...place, ...life, ...this.#flags], { env: environment, stdio: ["pipe", log, log] });
    this.#servers.set(id, server);
    await until(`server ${id} is ready`, () => existsSync(ready));
  }

  /** @param {number} id @param {NodeJS.Signals} name */
  signal(id, name) {
    this.#servers.get(id)?.kill(name);
  }

  /** Ends a server as a power failure does. @param {number} id */
  async kill(id) {
    const server = this.#servers.get(id);
    this.#servers.delete(id);
    if (!server || server.exitCode !== null || server.signalCode !== null) return;
    const exited = once(server, "exit");
    server.kill("SIGKILL");
    await exited;
  }

  /** The output of a command of raftmap. @param {string[]} command */
  async command(...command) {
    const { stdout } = await run(PROGRAM, command, { env: { ...environment, ...this.environment } });
    return stdout;
  }

  /** Runs `raftmap console` until the test ends, and returns its URL. @param {{ after(end: () => void): void }} context */
  async console(context) {
    const env = { ...environment, ...this.environment };
    const command = spawn(PROGRAM, ["console", "--no-open"], { env, stdio: ["ignore", "pipe", "inherit"] });
    context.after(() => command.kill());
    for await (const line of createInterface({ input: command.stdout })) {
      const [url] = /http:\S+/.exec(line) ?? [];
      if (url) return url;
    }
    throw new Error("raftmap console printed no address");
  }

  /** The id of the leader, once there is one. @returns {Promise<number>} */
  leader() {
    return until("a server leads", async () => JSON.parse(await this.command("status", "--json")).leader);
  }

  async #end() {
    await Promise.all(this.ids.map((id) => this.kill(id)));
    await rm(this.#folder, { recursive: true, force: true });
  }
}
