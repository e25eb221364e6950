import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { rangeMessage } from "../../src/data.cjs";
import { hostAndPort, readEndpoints } from "../../src/network/endpoints.cjs";
import { readVariables } from "../../src/environment.cjs";

test("lists of endpoints are read as people write them", () => {
  for (const list of [" a:1, B:2 ,[::1]:3,", ["a:1", "", "\tb:2\n,,[::1]:3"], "https://a:1/,HTTPS://b:2,http://[::1]:3,a:1"]) {
    assert.deepEqual(readEndpoints(list, true), ["a:1", "b:2", "[::1]:3"]);
  }
  assert.deepEqual(readEndpoints("[0:0::1]:3,[::1]:3,[FE80::1%enP1]:3", true), ["[::1]:3", "[fe80::1%enP1]:3"]);
  assert.deepEqual(hostAndPort("[fe80::1%enP1]:3"), { host: "fe80::1%enP1", port: 3 });
  assert.deepEqual(hostAndPort("[::1]:3"), { host: "::1", port: 3 });
  for (const wrong of ["a", "a:http", "a:65536", "::1:7000", "[a]:1", "a b:1", ":1", "ftp://a:1", "a:1/map", "user@a:1", "1.2.3.400:1", "a%:1"]) {
    assert.throws(() => readEndpoints(["a:1", wrong], true), (error) => error.message.includes(`"${wrong}" is not an endpoint`), wrong);
  }
  assert.throws(() => readEndpoints(" , ", true), /no endpoint given/);
  assert.throws(() => readEndpoints("https://a:1", false), /requires TLS/);
});

test("variables that do not fit together are named", () => {
  const RAFTMAP_ENDPOINTS = "a:1";
  const RAFTMAP_TOKEN = "raftmap~till~c2VjcmV0";
  for (const [variables, reason] of [
    [{ RAFTMAP_ENDPOINTS: "" }, /RAFTMAP_ENDPOINTS/],
    [{}, /RAFTMAP_CERTS/],
    [{ RAFTMAP_INSECURE: "maybe" }, /RAFTMAP_INSECURE must be true or false/],
    [{ RAFTMAP_CERTS: "" }, /RAFTMAP_CERTS is empty/],
    [{ RAFTMAP_CERTS: "/none" }, /cannot read \/none\/client.pem/],
    [{ RAFTMAP_CA: "/none", RAFTMAP_CERT: "/none" }, /RAFTMAP_CERT and RAFTMAP_KEY/],
    [{ RAFTMAP_CA: "/none", RAFTMAP_TOKEN: "secret" }, /^Error: the token does not have the form raftmap~NAME~SECRET, as `raftmap token` prints it$/],
    [{ RAFTMAP_CERTS: "/none", RAFTMAP_AS: "app", RAFTMAP_TOKEN }, /both a token and a certificate/],
    [{ RAFTMAP_INSECURE: "1", RAFTMAP_TIMEOUT_MS: "1s" }, /RAFTMAP_TIMEOUT_MS/],
  ]) {
    assert.throws(() => readVariables({ RAFTMAP_ENDPOINTS, ...variables }), reason);
  }
  const read = readVariables({ RAFTMAP_ENDPOINTS, RAFTMAP_INSECURE: "YES", RAFTMAP_TIMEOUT_MS: "5" });
  assert.deepEqual(read, { endpoints: "a:1", options: { timeoutMs: 5 } });
});

test("a range is what its parts have in common", () => {
  const read = (range) => Object.values(rangeMessage(range)).map((text) => Buffer.from(text, "base64").toString("latin1"));
  for (const [range, expected] of [
    ["", ["", ""]],
    ["user/", ["user/", "user0"]],
    [Buffer.from("a\xff\xff", "latin1"), ["a\xff\xff", "b"]],
    [Buffer.from("\xff", "latin1"), ["\xff", ""]],
    [{ start: "a", end: "c" }, ["a", "c"]],
    [{ prefix: "a", after: "ab" }, ["ab\0", "b"]],
    [{ prefix: "b", start: "a", end: "z" }, ["b", "c"]],
    [{ prefix: "b", end: "ba" }, ["b", "ba"]],
  ]) {
    assert.deepEqual(read(range), expected);
  }
});

test("the package in the root of the repository is this one", () => {
  const read = (path) => JSON.parse(readFileSync(new URL(path, import.meta.url), "utf8"));
  const [own, root] = [read("../../package.json"), read("../../../../package.json")];
  for (const field of ["name", "version", "description", "license", "type", "engines"]) assert.deepEqual(root[field], own[field], field);
});
