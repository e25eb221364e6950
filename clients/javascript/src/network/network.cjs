// Connects to the servers and keeps informed about them, as `Servers` decides.

"use strict";

const { performance } = require("node:perf_hooks");
const process = require("node:process");
const { clearTimeout, setTimeout } = require("node:timers");
const { Failed } = require("../attempts.cjs");
const { Notifier } = require("../waiting.cjs");
const { Connection } = require("./connection.cjs");
const { HEADER, Home } = require("./home.cjs");
const { Servers, refuseOldServer } = require("./servers.cjs");

const CONNECT_TIMEOUT_MS = 2000;
const REFRESH_TIMEOUT_MS = 1000;
const IDLE_MS = 10_000; // then the connections are closed: a server takes a limited number from one address

class Network {
  #endpoints;
  /** The given addresses that were reported to lead to another cluster. @type {Set<string>} */
  #reported = new Set();
  #servers;
  #credentials;
  #isClosed = false;
  /** All connections, also those that are not established yet. @type {Set<Connection>} */
  #all = new Set();
  /** The connections that can be used, by server. @type {Map<string, Connection>} */
  #connections = new Map();
  #changes = new Notifier();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** How many calls, scans and watches there are. */
  #users = 0;
  #isIdle = true;
  /** @type {NodeJS.Timeout | undefined} */
  #idling;

  /**
   * @param {string[]} endpoints
   * @param {{ credentials: import("./credentials.cjs").Secrets | undefined, discover: boolean }} options
   */
  constructor(endpoints, { credentials, discover }) {
    this.#endpoints = endpoints;
    this.#servers = new Servers(endpoints, { discover, first: Math.floor(Math.random() * endpoints.length) });
    this.home = new Home(endpoints);
    this.#credentials = credentials;
  }

  get hasOneMember() {
    return this.#servers.hasOneMember;
  }

  close() {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    for (const connection of this.#all) connection.close();
  }

  /** A call begins. Until `leave`, the connections stay open. */
  enter() {
    this.#users += 1;
    this.#isIdle = false;
    clearTimeout(this.#idling);
  }

  leave() {
    this.#users -= 1;
    if (this.#users === 0 && !this.#isClosed) this.#idling = setTimeout(() => this.#rest(), IDLE_MS).unref();
  }

  #rest() {
    this.#isIdle = true;
    clearTimeout(this.#timer);
    for (const connection of this.#all) connection.close();
  }

  /**
   * A connection to the server to ask. Waits until there is one.
   * @param {boolean} isAnyRight whether it need not be the leader
   * @param {import("../waiting.cjs").Limit} limit
   */
  async pick(isAnyRight, limit) {
    const since = performance.now();
    for (;;) {
      const open = this.pickOpen(isAnyRight);
      if (open) return open;
      const why = this.#servers.whyNone(since);
      if (why.facts.next === "end") throw why;
      this.#tend();
      try {
        await limit.wait(this.#changes.next());
      } catch (stopped) {
        const isOutOfTime = stopped instanceof Failed && stopped.facts.isTimeout;
        throw isOutOfTime ? this.#servers.whyNone(since) : stopped;
      }
    }
  }

  /** The same without waiting: nothing if there is no connection. @param {boolean} isAnyRight */
  pickOpen(isAnyRight) {
    const server = this.#servers.pick({ isAnyRight, now: performance.now() });
    return server && this.#connections.get(server);
  }

  /** Learns from a request that failed. @param {Connection} connection @param {unknown} error */
  learn(connection, error) {
    if (!(error instanceof Failed) || error.facts.next !== "elsewhere") return;
    this.#servers.avoid(connection.server, performance.now());
    this.#tend();
  }

  /** Does what is due, and comes back when there is more. */
  #tend() {
    if (this.#isClosed || this.#isIdle) return;
    const now = performance.now();
    for (const server of this.#servers.toConnect(now)) void this.#connect(server);
    for (const server of this.#servers.toRefresh(now)) void this.#refresh(server);
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#tend(), this.#servers.restMs(now)).unref();
  }

  /** @param {string} server */
  async #connect(server) {
    this.#servers.connecting(server);
    const connection = this.#open(server);
    try {
      // Only a response shows that the server works, belongs to the cluster and accepts this client. No write is sent before.
      await this.#verify(connection, CONNECT_TIMEOUT_MS);
      if (!connection.isOpen || this.#isIdle) throw new Failed("the server is closing its connections");
      this.#connections.set(server, connection);
      this.#servers.connected(server);
    } catch (error) {
      connection.close();
      const failed = error instanceof Failed ? error : new Failed("the response is not from a raftmap server", { cause: error });
      this.#servers.notConnected(server, failed, performance.now());
    }
    this.#changes.notify();
    this.#tend();
  }

  /** @param {string} server */
  #open(server) {
    const connection = new Connection(server, this.#credentials, this.home, () => this.#lose(connection));
    this.#all.add(connection);
    return connection;
  }

  /** Learns the members. Throws if the server is too old, or belongs to another cluster. @param {Connection} connection @param {number} timeoutMs */
  async #verify(connection, timeoutMs) {
    const { home, server } = connection;
    const { response, seen } = await connection.greet(timeoutMs);
    refuseOldServer(response);
    const verdict = home.judge(seen);
    if (verdict === "own") this.#servers.adopt(response);
    // Learned addresses are not used until the identity is known.
    if (!home.isCertain) this.#servers.refreshSoon();
    if (verdict !== "foreign") return;
    connection.retire();
    this.#lose(connection);
    // A member's own address can lead elsewhere from this machine, which says nothing about the client's cluster.
    const isGiven = this.#endpoints.includes(server);
    if (isGiven && !this.#reported.has(server)) {
      this.#reported.add(server);
      process.emitWarning(`raftmap: the endpoint ${server} leads to another cluster than this client's`, { code: "RAFTMAP_CLUSTER" });
    }
    throw new Failed("this address leads to another cluster", isGiven ? { field: HEADER } : {});
  }

  /** @param {Connection} connection */
  #lose(connection) {
    if (connection.isDestroyed) this.#all.delete(connection);
    if (this.#connections.get(connection.server) !== connection) return;
    this.#connections.delete(connection.server);
    this.#servers.disconnected(connection.server);
    this.#tend();
  }

  /** @param {string} server */
  async #refresh(server) {
    const connection = this.#connections.get(server);
    if (!connection) return;
    try {
      await this.#verify(connection, REFRESH_TIMEOUT_MS);
      this.#tend();
    } catch {
      // If the server does not work, calls find out.
    }
  }
}

exports.Network = Network;
