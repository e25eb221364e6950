/// <reference path="../src/disposable.d.ts" preserve="true" />
export { testServer };
import { Client } from "./client.cjs";
export type TestServerMembers = {
    /**
     * A client of this server, which is closed with it.
     */
    client: Client;
    /**
     * `host:port` for further clients.
     */
    endpoint: string;
    /**
     * `redis://host:port` for Redis clients.
     */
    redisUrl: string;
    /**
     * `host:port` for etcd clients.
     */
    etcdEndpoint: string;
    /**
     * The environment for a program under test: a copy of `process.env` that leads
     * raftmap's clients to this server. It has none of your `RAFTMAP_*` variables except `RAFTMAP_BIN`, and exempts the server from your proxy.
     */
    environment: Record<string, string | undefined>;
    /**
     * Stops the server, and waits until it has deleted its data. Rejects if the server has failed.
     */
    stop: () => Promise<void>;
};
export type TestServer = TestServerMembers & {
    [Symbol.asyncDispose](): Promise<void>;
};
export type TestContext = {
    after(hook: () => Promise<void>): unknown;
} | {
    onTestFinished(hook: () => Promise<void>): unknown;
};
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
declare function testServer(context?: TestContext): Promise<TestServer>;
