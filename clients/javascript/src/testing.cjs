/// <reference path="./disposable.d.ts" preserve="true" />
// `raftmap/testing`: temporary servers for tests. The client itself does not load this.
//
//   testing/program.cjs   finds the program
//   testing/process.cjs   starts and stops it
//   testing/variables.cjs keeps child processes from real clusters

"use strict";

const process = require("node:process");
const { kindOf, refuseMore } = require("./arguments.cjs");
const { Client } = require("./client.cjs");
const { VARIABLE, isolate } = require("./isolation.cjs");
const { ServerProcess } = require("./testing/process.cjs");
const { findProgram } = require("./testing/program.cjs");
const { realEndpoints, updateVariables } = require("./testing/variables.cjs");

/**
 * A real, empty server on free ports of this machine, without TLS or password.
 * @typedef {object} TestServerMembers
 * @property {Client} client A client of this server, which is closed with it.
 * @property {string} endpoint `host:port` for further clients.
 * @property {string} redisUrl `redis://host:port` for Redis clients.
 * @property {string} etcdEndpoint `host:port` for etcd clients.
 * @property {Record<string, string | undefined>} environment The environment for a program under test: a copy of `process.env` that leads
 *   raftmap's clients to this server. It has none of your `RAFTMAP_*` variables except `RAFTMAP_BIN`, and exempts the server from your proxy.
 * @property {() => Promise<void>} stop Stops the server, and waits until it has deleted its data. Rejects if the server has failed.
 */

/** @typedef {TestServerMembers & { [Symbol.asyncDispose](): Promise<void> }} TestServer */

/**
 * The argument of a test function in node:test or in Vitest.
 * @typedef {{ after(hook: () => Promise<void>): unknown } | { onTestFinished(hook: () => Promise<void>): unknown }} TestContext
 */

/**
 * Starts a temporary server. It stops and deletes its data at the end of the test whose context you pass, at `stop()`, at the end of a block
 * with `await using`, or when this process exits or is killed. It does not keep the process running.
 *
 * Until it stops, the calls of clients that may lead to a real cluster fail, also in worker threads. Child processes that start meanwhile
 * inherit this through `process.env`: it gets `RAFTMAP_ISOLATION`, and your `RAFTMAP_ENDPOINTS` is replaced by a text that no other program
 * accepts. To lead a child to this server, pass it `environment`.
 *
 * The program is `RAFTMAP_BIN`, or else that of the package `raftmap-server`, or else `raftmap` on `PATH`.
 * @param {TestContext} [context] The argument of a test function in node:test or Vitest. The server stops before hooks that you add later.
 * @returns {Promise<TestServer>}
 */
async function testServer(context) {
  refuseMore("testServer(context)", arguments, 1);
  /** @type {Promise<TestServer> | undefined} */
  let starting = undefined;
  // Before the start, because the test can end meanwhile. A start that fails is reported to the caller alone.
  if (context !== undefined) afterTest(context, async () => await starting?.then((server) => server.stop(), () => {}));
  starting = start();
  return await starting;
}

/** @param {any} context @param {() => Promise<void>} hook */
function afterTest(context, hook) {
  if (typeof context?.after === "function") context.after(hook);
  else if (typeof context?.onTestFinished === "function") context.onTestFinished(hook);
  else {
    throw new TypeError(
      `testServer(context) takes the context of a test in node:test or Vitest, not ${kindOf(context)}; ` +
      "elsewhere, pass nothing, and call stop() after the test",
    );
  }
}

/** @returns {Promise<TestServer>} */
async function start() {
  const child = new ServerProcess(findProgram());
  const { endpoint, redis, etcd } = await child.ready();
  const endIsolation = isolate(endpoint, realEndpoints());
  updateVariables();
  const client = new Client(endpoint);
  const stop = async () => {
    endIsolation();
    updateVariables();
    client.close();
    await child.stop();
  };
  return {
    client,
    endpoint,
    redisUrl: `redis://${redis}`,
    etcdEndpoint: etcd,
    get environment() {
      return environmentFor(endpoint);
    },
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

/** @param {string} endpoint */
function environmentFor(endpoint) {
  const kept = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RAFTMAP_") || ["RAFTMAP_BIN", VARIABLE].includes(name)));
  return { ...kept, ...proxyExemption(kept), RAFTMAP_ENDPOINTS: endpoint, RAFTMAP_INSECURE: "true" };
}

/** raftmap's clients use no proxy, but those of etcd and HTTP do, even for the loopback interface. @param {NodeJS.ProcessEnv} variables */
function proxyExemption(variables) {
  const exempt = variables.no_proxy || variables.NO_PROXY;
  if (exempt === "*" || !Object.keys(variables).some((name) => /_proxy$/i.test(name))) return {};
  const hosts = exempt ? `${exempt},127.0.0.1` : "127.0.0.1";
  return { no_proxy: hosts, NO_PROXY: hosts };
}

exports.testServer = testServer;
