// Clients of the servers that test_languages.py has started.

import assert from "node:assert/strict";
import { Etcd3 } from "etcd3";

/** @param {string} name */
export const variable = (name) => process.env[name] ?? assert.fail(`${name} is not set: run tests/clients/etcd/test`);

/** The leader is first. */
export const endpoints = variable("ETCD_ENDPOINTS").split(",");

/**
 * A client that is closed after the test. By default it sends each call to a random server.
 * @param {import("node:test").TestContext} context
 * @param {Partial<import("etcd3").IOptions>} [options]
 */
export function connect(context, options) {
  const client = new Etcd3({ hosts: endpoints, ...options });
  context.after(() => client.close());
  return client;
}
