// The cluster that a client stays with. It has no clock and no sockets. All three clients are tested with `crates/client/tests/affinity.json`.
//
// The first given endpoint that reports an identity fixes the cluster for good. For example, endpoint A reports the identity 1, and lists B
// and C as members. B reports 2, so it is foreign, and gets no request. C has no data yet and reports "unknown", so it is unsure.

"use strict";

// In a request: the cluster that it is meant for. In the response to `Members`: the server's cluster.
const HEADER = "raftmap-cluster";

// Marks the options and the message of a read that must see the client's own writes. Copies keep a symbol, and JSON leaves it out.
const SEES_OWN_WRITES = Symbol("sees own writes");

// Instead of an identity.
const ABSENT = ""; // the cluster's feature level is too low for one
const UNKNOWN = "unknown"; // the server cannot tell yet

/**
 * All that a cluster can be recognized by. `name` is the hash of its name, or empty if the server does not report it.
 * @typedef {{ identity: string, name: string }} Mark
 */
/**
 * What one server has responded to `Members`.
 * @typedef {{ server: string, mark: Mark, members: string[] }} Sighting
 */
/**
 * Whether a server belongs to the client's cluster. One that is `unsure` gets requests, since it checks them itself, but the client
 * learns nothing from it.
 * @typedef {"own" | "unsure" | "foreign"} Verdict
 */

/** A client never changes its cluster: another one lacks its data, and would repeat its revisions and fencing tokens. */
class Home {
  #given;
  /** The first given address that responds decides. @type {Mark} */
  #mark = { identity: UNKNOWN, name: "" };
  /** Addresses that have led to the cluster, and given ones that it lists as members. @type {Set<string>} */
  #familiar = new Set();
  /** The highest revision that this cluster has acknowledged a write with. */
  #written = 0n;

  /** @param {string[]} given */
  constructor(given) {
    this.#given = new Set(given);
  }

  /** Whether it is known which cluster this is. */
  get isCertain() {
    return this.#mark.identity !== UNKNOWN;
  }

  /** For all requests. Behind a proxy, one connection can lead to several clusters. @returns {Record<string, string>} */
  get headers() {
    return this.isCertain && this.#mark.identity !== ABSENT ? { [HEADER]: this.#mark.identity } : {};
  }

  /** @param {Sighting} seen @returns {Verdict} */
  #verdict({ server, mark: { identity, name } }) {
    const ownIf = (/** @type {boolean} */ isOwn) => (isOwn ? "own" : "foreign");
    const hasOtherName = name !== "" && this.#mark.name !== "" && name !== this.#mark.name;
    const isGiven = this.#given.has(server);
    if (!this.isCertain) return ownIf(isGiven);
    if (hasOtherName) return "foreign";
    // If it has an identity now, the cluster was upgraded.
    if (this.#mark.identity === ABSENT) return ownIf(identity === ABSENT || this.#familiar.has(server) || (identity === UNKNOWN && isGiven));
    return identity === UNKNOWN ? "unsure" : ownIf(identity === this.#mark.identity);
  }

  /** Judges a server, and learns from one of the client's cluster. @param {Sighting} seen */
  judge(seen) {
    const verdict = this.#verdict(seen);
    if (verdict === "own") {
      if (seen.mark.identity !== UNKNOWN || !this.isCertain) this.#mark = seen.mark;
      for (const address of [seen.server, ...seen.members.filter((member) => this.#given.has(member))]) this.#familiar.add(address);
    }
    return verdict;
  }

  /** @param {{ revision?: string }} response to a write */
  recordWrite({ revision = "0" }) {
    const written = BigInt(revision);
    if (written > this.#written) this.#written = written;
  }

  /** The JSON of one attempt. @param {{ minRevision?: string }} message */
  encode(message) {
    const isRaised = SEES_OWN_WRITES in message && this.#written > BigInt(message.minRevision ?? 0);
    return JSON.stringify(isRaised ? { ...message, minRevision: `${this.#written}` } : message);
  }
}

exports.ABSENT = ABSENT;
exports.HEADER = HEADER;
exports.Home = Home;
exports.SEES_OWN_WRITES = SEES_OWN_WRITES;
