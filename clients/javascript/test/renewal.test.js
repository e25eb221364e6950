// Certificates and tokens that came from files are read again.

import assert from "node:assert/strict";
import { copyFileSync, cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { test } from "node:test";
import { Client, readCertificates } from "raftmap";
import { Cluster, until } from "./servers.js";

const timeoutMs = 60_000;

function fromEnvironment(variables) {
  const before = process.env;
  process.env = variables;
  try {
    return Client.fromEnvironment({ timeoutMs });
  } finally {
    process.env = before;
  }
}

test("a new connection uses the renewed certificates, or the last good ones while they are half renewed", async (context) => {
  const cluster = await Cluster.start(context, { size: 1 });
  const [own, next] = [cluster.file("own"), cluster.file("next")];
  cpSync(cluster.certs, own, { recursive: true });
  const { ca, ...identity } = readCertificates(own, "app");
  const clients = [fromEnvironment({ ...cluster.environment, RAFTMAP_CERTS: own }), new Client(cluster.addresses, { ca, ...identity, timeoutMs })];
  context.after(() => clients.forEach((client) => client.close()));
  const writeAfterRestart = async () => {
    await cluster.kill(1);
    await cluster.revive(1);
    for (const client of clients) assert.ok(await client.put("a", "1"));
  };

  await cluster.command("certs", "--cluster", "js", "--out", next, "--server", "1=127.0.0.1", "--client", "app");
  copyFileSync(join(next, "app.pem"), join(own, "app.pem"));
  await writeAfterRestart();
  for (const folder of [own, cluster.certs]) cpSync(next, folder, { recursive: true });
  await writeAfterRestart();
});

test("a token that is refused on an open connection is read again", async (context) => {
  const usersWith = (hash) => `[roles.all]\nread = [""]\nwrite = [""]\n[users.app]\nroles = ["all"]\n[users.till]\nroles = ["all"]\ntokens = [${hash ? `"${hash}"` : ""}]`;
  const flags = (folder) => writeFileSync(join(folder, "users"), usersWith()) ?? ["--users", join(folder, "users"), "--client-auth", "optional"];
  const cluster = await Cluster.start(context, { size: 1, flags });
  const [tokenFile, { ca }] = [cluster.file("token"), readCertificates(cluster.certs)];
  const issue = async () => {
    const { token, hash } = JSON.parse(await cluster.command("token", "till", "--json"));
    writeFileSync(tokenFile, token);
    writeFileSync(cluster.file("users"), usersWith(hash));
    cluster.signal(1, "SIGHUP");
    const fresh = new Client(cluster.addresses, { ca, token });
    await until("the server knows the token", () => fresh.put("a", "1")).finally(() => fresh.close());
  };
  await issue();
  const uses = [(client) => client.put("a", "2"), (client) => client.scan("a"), (client) => client.typed("").size(), (client) => client.watch("a").next()];
  const variables = { RAFTMAP_ENDPOINTS: cluster.addresses[0], RAFTMAP_CERTS: cluster.certs, RAFTMAP_TOKEN_FILE: tokenFile };
  const clients = uses.map((_, at) => (at % 2 ? fromEnvironment(variables) : new Client(cluster.addresses, { ca, tokenFile, timeoutMs })));
  context.after(() => clients.forEach((client) => client.close()));
  for (const client of [...clients, ...clients]) await client.put("a", "1");
  await issue();
  await Promise.all(uses.map((use, at) => use(clients[at])));
});
