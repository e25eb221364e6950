// Decides which servers to connect to and which one to ask. No clock and no sockets: every method takes the time as an argument.

"use strict";

const { Failed } = require("../attempts.cjs");
const { normalize } = require("./endpoints.cjs");
const { HEADER } = require("./home.cjs");

// Milliseconds.
const AVOIDED = 1000; // how long a server that failed is asked last
const RECONNECT_FIRST = 100; // doubles with each failure to connect
const RECONNECT_MAX = 5000;
const RECONNECT_MAX_ALONE = 1000; // the same while no server is connected
const REFRESH_FIRST = 100; // after a failure, until the leader is connected; doubles each time
const REFRESH_MAX = 30_000; // all addresses of a cluster can change while a client is idle

/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} [clientAddress]
 * @property {boolean} [leader]
 * @property {string} [version] Only the server that responds has one.
 */

/**
 * The response to `Members`, in which numbers are text.
 * @typedef {object} Members
 * @property {string} [term]
 * @property {string} [membershipIndex]
 * @property {string} [clusterId]
 * @property {Member[]} [members]
 */

/**
 * Throws for a server that is older than 0.5.0. Such a server skips the fields that it does not know, and leaves out some that this client
 * relies on: without the cluster's time, a mirror would return expired entries.
 * @param {Members} response
 */
function refuseOldServer({ members = [] }) {
  const old = members.find(({ version = "" }) => /^0\.[0-4]\./.test(version));
  if (old) throw new Failed(`the server runs raftmap ${old.version}: upgrade it to 0.5.0 or later`, { next: "end", code: "UNSUPPORTED" });
}

/** What is known of the connection to one address. */
class Link {
  /** @type {"closed" | "connecting" | "open"} */
  state = "closed";
  avoidedUntil = -Infinity;
  failures = 0;
  failedAt = -Infinity;
  /** Why it was not possible to connect. @type {Failed | undefined} */
  failed;
}

class Servers {
  #given;
  #discover;
  /** Counts up, so that requests that any server can answer go round robin. */
  #rotation;
  /** @type {Map<string, Link>} */
  #links = new Map();
  /** Client addresses by member. Not every server knows all of them. @type {Map<string, string>} */
  #members = new Map();
  #membershipIndex = 0n;
  #term = 0n;
  #leader = "";
  #refreshedAt = -Infinity;
  #refreshMs = REFRESH_FIRST;
  /** Whether the cluster is known to consist of one server. */
  hasOneMember = false;

  /**
   * @param {string[]} given the addresses that the client starts with
   * @param {{ discover?: boolean, first?: number }} [options] `discover`: whether to use the members' own addresses; `first`: which
   *   server is asked first
   */
  constructor(given, { discover = true, first = 0 } = {}) {
    this.#given = given;
    this.#discover = discover;
    this.#rotation = first;
  }

  /** @param {string} address */
  #link(address) {
    return this.#links.getOrInsertComputed(address, () => new Link());
  }

  /** @param {string} address */
  #isOpen(address) {
    return this.#links.get(address)?.state === "open";
  }

  /**
   * The addresses to be connected to. The members' own addresses may be unreachable from here, or lead to what is left of a
   * replaced cluster. So the given ones are used as long as no member is connected, and after a failure until the leader is.
   */
  get #wanted() {
    const members = new Set(this.#members.values());
    const works = (/** @type {string} */ address) => address === this.#leader || this.#link(address).avoidedUntil === -Infinity;
    return [...members].some((address) => this.#isOpen(address) && works(address)) ? members : new Set([...members, ...this.#given]);
  }

  refreshSoon() {
    this.#refreshMs = REFRESH_FIRST;
  }

  /** Learns from a response to `Members`. Older information changes nothing. @param {Members} response */
  adopt({ term = "0", membershipIndex = "0", members = [] }) {
    if (this.#discover && members.length > 0 && BigInt(membershipIndex) >= this.#membershipIndex) {
      this.#membershipIndex = BigInt(membershipIndex);
      const known = this.#members;
      this.#members = new Map();
      for (const { id, clientAddress } of members) {
        const address = normalize(clientAddress) ?? known.get(id);
        if (address) this.#members.set(id, address);
      }
    }
    this.hasOneMember = members.length === 1;
    const leader = normalize(members.find((member) => member.leader)?.clientAddress) ?? "";
    // Two responses of one term can differ: one may be from before the election.
    if (BigInt(term) > this.#term || (BigInt(term) === this.#term && leader)) this.#leader = leader;
    if (BigInt(term) > this.#term) this.#term = BigInt(term);
  }

  /** @param {string} address */
  connecting(address) {
    this.#link(address).state = "connecting";
  }

  /** @param {string} address */
  connected(address) {
    this.#links.set(address, Object.assign(new Link(), { state: "open" }));
  }

  /** It was not possible to connect. @param {string} address @param {Failed} failed @param {number} now */
  notConnected(address, failed, now) {
    const link = this.#link(address);
    Object.assign(link, { state: "closed", failures: link.failures + 1, failedAt: now, failed });
  }

  /** The connection is lost. @param {string} address */
  disconnected(address) {
    this.#link(address).state = "closed";
    this.#refreshMs = REFRESH_FIRST;
  }

  /** The server failed, so others are asked first for a while. @param {string} address @param {number} now */
  avoid(address, now) {
    this.#link(address).avoidedUntil = now + AVOIDED;
    if (this.#leader === address) this.#leader = "";
    this.#refreshMs = REFRESH_FIRST;
  }

  /**
   * The server to ask, which is connected. Nothing if none is.
   * @param {{ isAnyRight: boolean, now: number }} options `isAnyRight`: otherwise the leader is preferred, because others would
   *   forward the request to it
   * @returns {string | undefined}
   */
  pick({ isAnyRight, now }) {
    const isGood = (/** @type {string} */ address) => now >= this.#link(address).avoidedUntil;
    if (!isAnyRight && this.#isOpen(this.#leader) && isGood(this.#leader)) return this.#leader;
    const open = [...this.#links.keys()].filter((address) => this.#isOpen(address));
    const members = open.filter((address) => [...this.#members.values()].includes(address));
    const choice = [members.filter(isGood), open.filter(isGood), open].find((addresses) => addresses.length > 0);
    return choice?.[this.#rotation++ % choice.length];
  }

  /** @param {Link} link */
  #reconnectAt({ failures, failedAt, failed }) {
    const isAlone = [...this.#links.values()].every(({ state }) => state !== "open");
    const pause = Math.min(RECONNECT_FIRST * 2 ** failures, isAlone ? RECONNECT_MAX_ALONE : RECONNECT_MAX);
    return failedAt + Math.max(pause, failed?.facts.retryAfterMs ?? 0);
  }

  /** The addresses to connect to at some time. */
  get #closed() {
    return [...this.#wanted].filter((address) => this.#link(address).state === "closed");
  }

  /** The addresses to connect to now. @param {number} now */
  toConnect(now) {
    return this.#closed.filter((address) => this.#reconnectAt(this.#link(address)) <= now);
  }

  /** The connected servers, if it is time to ask them for the members again. @param {number} now */
  toRefresh(now) {
    if (this.#refreshedAt + this.#refreshMs > now) return [];
    this.#refreshedAt = now;
    this.#refreshMs = this.#isOpen(this.#leader) ? REFRESH_MAX : Math.min(this.#refreshMs * 2, REFRESH_MAX);
    return [...this.#links.keys()].filter((address) => this.#isOpen(address));
  }

  /** How long there is nothing to connect to and nothing to refresh. @param {number} now */
  restMs(now) {
    const reconnects = this.#closed.map((address) => this.#reconnectAt(this.#link(address)));
    return Math.max(0, Math.min(this.#refreshedAt + this.#refreshMs, ...reconnects) - now);
  }

  /**
   * Why no server is connected. It ends a call at once if, since it started, all servers refused the client for reasons that remain.
   * @param {number} since
   */
  whyNone(since) {
    const links = [...this.#wanted].map((address) => ({ address, ...this.#link(address) }));
    const reasons = links.map(({ address, failed }) => `${address}: ${failed?.message ?? "no response yet"}`);
    const foreign = links.filter(({ failed }) => failed?.facts.field === HEADER);
    if (foreign.length > 0) return otherCluster(foreign.map(({ address }) => address), reasons.filter((_, at) => !foreign.includes(links[at])));
    const areFinal = links.every(({ state, failed, failedAt }) => {
      return state === "closed" && failed?.facts.next === "end" && failedAt >= since;
    });
    const { code, cause } = links.find(({ failed }) => failed)?.failed?.facts ?? {};
    return new Failed(`no server can be reached: ${reasons.join("; ")}`, { next: areFinal ? "end" : "stop", code, cause });
  }
}

/**
 * Only another cluster responds. That does not end a call before its timeout, because the client's own may return.
 * @param {string[]} addresses
 * @param {string[]} others why no other address is connected
 */
function otherCluster(addresses, others) {
  const reason = `the servers at ${addresses.join(", ")} belong to another cluster, and this client stays with its own; ` +
    "if the cluster was restored or replaced on purpose, restart the program";
  return new Failed([reason, ...others].join("; "), { next: "stop", code: "NODE_UNFIT", field: HEADER });
}

/** Whether a call has failed for that reason. A server uses the same field while it cannot tell its cluster. @param {{ field: string, server: string }} error */
const isOtherCluster = ({ field, server }) => field === HEADER && server === "";

exports.isOtherCluster = isOtherCluster;
exports.refuseOldServer = refuseOldServer;
exports.Servers = Servers;
