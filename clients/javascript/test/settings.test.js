// How clients find and trust their servers, and what they say if that fails.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import dns from "node:dns";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import process from "node:process";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { Client, NotApplied, readCertificates } from "raftmap";
import { Cluster, freePorts, until } from "./servers.js";

const timeoutMs = 60_000;
const { token, hash } = JSON.parse(execFileSync(process.env.RAFTMAP_BIN ?? "raftmap", ["token", "till", "--json"], { encoding: "utf8" }));
const users = `
[roles.all]
read = [""]
write = [""]
[roles.till]
read = ["orders/"]
write = ["orders/"]
[users.app]
roles = ["all"]
[users.client]
roles = ["all"]
[users.till]
roles = ["till"]
tokens = ["${hash}"]
`;
const flags = (folder) => {
  writeFileSync(join(folder, "users.toml"), users);
  return ["--users", join(folder, "users.toml"), "--client-auth", "optional"];
};
const secure = await Cluster.start({ after }, { size: 1, flags });
const insecure = await Cluster.start({ after }, { size: 1, insecure: true });
const other = await Cluster.start({ after }, { size: 1 });
const inFolder = (file) => join(secure.certs, file);

/** What `use` returns with a client that has these variables alone. */
async function withVariables(variables, use) {
  const before = { ...process.env };
  for (const name of Object.keys(before)) if (name.startsWith("RAFTMAP_")) delete process.env[name];
  Object.assign(process.env, variables);
  let client;
  try {
    client = Client.fromEnvironment({ timeoutMs });
  } finally {
    process.env = before;
  }
  try {
    return await use(client);
  } finally {
    client.close();
  }
}

test("the variables of the command line work here", async () => {
  const RAFTMAP_ENDPOINTS = ` ${secure.addresses[0]}, `;
  const RAFTMAP_CA = inFolder("ca.pem");
  writeFileSync(inFolder("till.token"), `\uFEFF${token}\r\n`);
  writeFileSync(inFolder("utf-16.token"), `\ufeff${token}\r\n`, "utf16le");
  for (const variables of [
    secure.environment,
    { RAFTMAP_ENDPOINTS, RAFTMAP_CERTS: secure.certs },
    { RAFTMAP_ENDPOINTS, RAFTMAP_CA, RAFTMAP_CERT: inFolder("app.pem"), RAFTMAP_KEY: inFolder("app.key"), RAFTMAP_INSECURE: "no" },
    { RAFTMAP_ENDPOINTS, RAFTMAP_CERTS: secure.certs, RAFTMAP_TOKEN: token },
    { RAFTMAP_ENDPOINTS, RAFTMAP_CA, RAFTMAP_TOKEN_FILE: inFolder("till.token") },
    insecure.environment,
  ]) {
    assert.ok(await withVariables(variables, (client) => client.put("orders/1", "tea")), JSON.stringify(variables));
  }
  const RAFTMAP_TOKEN_FILE = inFolder("utf-16.token");
  await assert.rejects(withVariables({ RAFTMAP_ENDPOINTS, RAFTMAP_CA, RAFTMAP_TOKEN_FILE }, () => {}), /utf-16.token, read as UTF-8, does not have the form/);
  const RAFTMAP_CERTS = secure.certs;
  await assert.rejects(withVariables({ RAFTMAP_ENDPOINTS, RAFTMAP_CERTS, RAFTMAP_AS: "ann" }, () => {}), /certificates for: app, client$/);
});

test("a token allows what its user may do", async (context) => {
  const client = new Client(secure.addresses, { ca: readFileSync(inFolder("ca.pem")), token, timeoutMs });
  context.after(() => client.close());
  await client.put("orders/2", "cake");
  for (const denied of [() => client.put("prices/cake", "0"), () => client.watch("prices/").next()]) {
    await assert.rejects(denied, (error) => error instanceof NotApplied && error.code === "DENIED" && error.isFinal);
  }
});

test("an error names the cause, and comes at once", async () => {
  const { ca, certificate, key } = readCertificates(secure.certs, "app");
  const strange = readCertificates(other.certs, "app");
  const [port] = await freePorts(1);
  const [wrongToken, localhost] = [token.replace(/.{4}$/, "0000"), secure.addresses[0].replace("127.0.0.1", "localhost")];
  for (const [endpoint, options, reason] of [
    [secure.addresses[0], { ca: strange.ca, certificate, key }, /certificate is not signed by the given CA/],
    [secure.addresses[0], { ...strange, ca }, /rejected the client's certificate/],
    [secure.addresses[0], { ca }, /certificate/],
    [secure.addresses[0], { ca, token: wrongToken }, /token/],
    [localhost, { ca, certificate, key }, /certificate is for other addresses/],
    [other.addresses[0], { ca: strange.ca }, /requires a client certificate/],
    [secure.addresses[0], {}, /probably uses TLS, but the client does not/],
    [insecure.addresses[0], { ca, certificate, key }, /does not use TLS, but the client does/],
    [`127.0.0.1:${port}`, { timeoutMs: 500 }, new RegExp(`no server can be reached: 127.0.0.1:${port}: .*ECONNREFUSED.*; gave up after 500 ms`)],
  ]) {
    const client = new Client(endpoint, { timeoutMs: 10 * timeoutMs, ...options });
    const error = await client.put("orders/3", "").catch((error) => error);
    client.close();
    assert.ok(error instanceof NotApplied, `${error}`);
    assert.match(error.message, reason);
    assert.equal(error.isFinal, !options.timeoutMs, error.message);
  }
});

test("certificates that cannot be used are refused with the reason", () => {
  const { ca, certificate, key } = readCertificates(secure.certs, "app");
  const encrypted = generateKeyPairSync("ec", {
    namedCurve: "P-256",
    publicKeyEncoding: { type: "spki", format: "pem" },
    privateKeyEncoding: { type: "pkcs8", format: "pem", cipher: "aes-256-cbc", passphrase: "secret" },
  }).privateKey;
  for (const [options, reason] of [
    [{ ca, certificate, key: encrypted }, /key is encrypted/],
    [{ ca, certificate, key: readCertificates(secure.certs, "client").key }, /does not belong to the client certificate/],
    [{ ca, certificate, key: certificate }, /key is not a private key/],
    [{ ca, certificate }, /belong together/],
    [{ ca: key, certificate, key }, /the CA certificate is not a certificate/],
    [{ ca: `${ca}`.replace(/\n.{20}/, "\nAAAA"), certificate, key }, /the CA certificate is damaged/],
    [{ certificate, key }, /requires TLS/],
    [{ token }, /requires TLS/],
    [{ ca, cert: certificate, key }, /has no option cert/],
  ]) {
    assert.throws(() => new Client("a:1", options), reason);
  }
});

test("CA certificates can stand in one file, also without a line end between them", async (context) => {
  const { ca, ...identity } = readCertificates(secure.certs, "app");
  const both = `${readCertificates(other.certs).ca}`.trim() + `${ca}`;
  const client = new Client(secure.addresses, { ...identity, ca: both, timeoutMs });
  context.after(() => client.close());
  await client.put("orders/4", "");
});

test("a short program ends by itself, and uses no proxy", async (context) => {
  let visits = 0;
  const proxy = createServer((socket) => {
    visits += 1;
    socket.destroy();
  }).listen(0, "127.0.0.1");
  await once(proxy, "listening");
  context.after(() => proxy.close());
  const url = `http://127.0.0.1:${proxy.address().port}`;
  const names = ["http_proxy", "https_proxy", "all_proxy"].flatMap((name) => [name, name.toUpperCase()]);
  const env = { ...process.env, ...Object.fromEntries(names.map((name) => [name, url])), NODE_USE_ENV_PROXY: "1", ...secure.environment };
  const program = `
    import { Client } from "raftmap";
    const client = Client.fromEnvironment({ timeoutMs: ${timeoutMs} });
    await client.put("orders/5", "tea");
    for await (const entry of client.scan("orders/5")) console.log(entry.valueText);
    for await (const { changes } of client.watch("orders/5")) break;
    await client.lock("orders/lock", { ttlMs: 1000 });
  `;
  for (const end of ["", "client.close();"]) {
    const options = { cwd: import.meta.dirname, env, timeout: timeoutMs };
    const { stdout, stderr } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program + end], options);
    assert.deepEqual([stdout, stderr], ["tea\n", ""]);
  }
  assert.equal(visits, 0);
});

test("IPv6 addresses work with TLS, also with a zone, and when a member has told them", async (context) => {
  const cluster = await Cluster.start(context, { host: "[::1]" });
  const credentials = readCertificates(cluster.certs, "app");
  const zoned = new Client(cluster.address(1).replace("::1", "::1%1"), { ...credentials, timeoutMs, discover: false });
  context.after(() => zoned.close());
  await zoned.put("six", "1");
  const client = new Client(cluster.address(1), { ...credentials, timeoutMs });
  context.after(() => client.close());
  await client.put("six", "2");
  await cluster.kill(1);
  assert.equal((await client.get("six")).valueText, "2");
});

test("an error names each address of a host that could not be reached", async (context) => {
  const [port] = await freePorts(1);
  const both = [{ address: "::1", family: 6 }, { address: "127.0.0.1", family: 4 }];
  context.mock.method(dns, "lookup", (_host, _options, callback) => callback(null, both));
  const client = new Client(`both.test:${port}`, { timeoutMs: 300 });
  context.after(() => client.close());
  await until("the error", () => client.get("a").catch(({ message }) => /ECONNREFUSED ::1.*ECONNREFUSED 127\.0\.0\.1/.test(message)));
});
