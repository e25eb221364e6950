// Temporary servers, as the tests of applications use them. `check` puts the manual beside this file, and the test runners on PATH.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import process from "node:process";
import { afterEach, beforeEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import { Client } from "raftmap";
import { testServer } from "raftmap/testing";
import { Cluster, PATIENCE_MS, until } from "./servers.js";

const here = fileURLToPath(new URL(".", import.meta.url));
const original = { ...process.env };
const [withContext, withHooks] = [...readFileSync(join(here, "test-servers.md"), "utf8").matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code);

/** Of one test. It is within the project, so that its programs find the package. */
let folder = "";

beforeEach(() => {
  folder = mkdtempSync(join(here, "project-"));
  mkdirSync(join(folder, "temporary"));
  process.env.TMPDIR = join(folder, "temporary");
  // With it, `node --test` would run no files.
  delete process.env.NODE_TEST_CONTEXT;
  process.chdir(folder);
});

afterEach(() => {
  process.chdir(here);
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, original);
  rmSync(folder, { recursive: true });
});

/** The processes of this test's servers, which are known by their `TMPDIR`. */
function servers() {
  const has = (/** @type {string} */ file, /** @type {string} */ text) => {
    try {
      return readFileSync(file, "utf8").includes(`${text}\0`);
    } catch {
      return false;
    }
  };
  const pids = readdirSync("/proc").map(Number).filter(Boolean);
  return pids.filter((pid) => has(`/proc/${pid}/cmdline`, "\0--for-test") && has(`/proc/${pid}/environ`, `TMPDIR=${folder}/temporary`));
}

/** The numbers of servers and of their folders. Test runners have folders of their own. */
const traces = () => [servers().length, readdirSync(join(folder, "temporary")).filter((name) => name.startsWith("raftmap")).length];

const nothingIsLeft = () => until("the servers have cleaned up", () => traces().every((count) => count === 0));

/** @param {string} command @param {string[]} options */
const run = (command, ...options) => promisify(execFile)(command, options, { timeout: 2 * PATIENCE_MS, killSignal: "SIGKILL" });

/** Makes a shell script the program. @param {string} script */
function mockProgram(script) {
  writeFileSync("raftmap", `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return (process.env.RAFTMAP_BIN = join(folder, "raftmap"));
}

test("each address leads to the server, whatever the developer's variables say", async (context) => {
  let strayConnections = 0;
  const production = createServer((socket) => (strayConnections += 1, socket.destroy())).listen(0, "127.0.0.1").unref();
  await once(production, "listening");
  const address = `127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (production.address()).port}`;
  Object.assign(process.env, { RAFTMAP_ENDPOINTS: address, RAFTMAP_TOKEN: "secret", RAFTMAP_MAP: "live", RAFTMAP_REDIS_PASSWORD: "secret" });
  Object.assign(process.env, { http_proxy: `http://${address}`, ALL_PROXY: `http://${address}`, no_proxy: "intranet" });

  const server = await testServer(context);
  const { protocol, hostname, port } = new URL(server.redisUrl);
  const redis = connect(Number(port), hostname);
  redis.write("SET from redis\r\n");
  assert.equal(`${protocol} ${await once(redis, "data")}`, "redis: +OK\r\n");
  redis.destroy();
  assert.match(await (await fetch(`http://${server.etcdEndpoint}/version`)).text(), /etcdserver/);
  const env = server.environment;
  await promisify(execFile)(`${original.RAFTMAP_BIN}`, ["put", "from", "a program"], { env });
  assert.equal((await server.client.get("from"))?.valueText, "a program");
  assert.deepEqual([env.no_proxy, env.NO_PROXY, strayConnections], ["intranet,127.0.0.1", "intranet,127.0.0.1", 0]);
  assert.deepEqual(traces(), [1, 1]);
  await server.stop();
  assert.deepEqual(traces(), [0, 0]);
  await assert.rejects(server.client.get("from"), /closed/);
});

test("only test servers and a test's own local ports are reached", async (context) => {
  const real = await Cluster.start(context, { size: 1, insecure: true });
  const options = { timeoutMs: PATIENCE_MS };
  const refusal = { name: "NotApplied", isFinal: true, message: /a test server is running/ };
  const earlier = new Client(real.addresses, options);
  context.after(() => earlier.close());
  const stock = earlier.typed("stock");
  await stock.set("apples", 3);
  const mirror = await stock.mirror();

  const [first, second] = [await testServer(context), await testServer(context)];
  const calls = [() => stock.clear(), () => stock.size(), () => stock.keys().then(), () => stock.update("apples", () => 0), () => earlier.lock("a")];
  for (const call of calls) await assert.rejects(call, refusal);
  await new Client(real.addresses, options).typed("stock").set("pears", 1);
  await Promise.all([first.client.put("a", "1"), second.client.put("a", "1")]);
  await Promise.all([first.stop(), second.stop()]);

  Object.assign(process.env, { RAFTMAP_ENDPOINTS: `${real.addresses}`, RAFTMAP_INSECURE: "true" });
  const third = await testServer(context);
  await assert.rejects(Client.fromEnvironment().clear(), refusal);
  await third.stop();

  await stock.set("plums", 2);
  await until("the mirror has continued", () => `${mirror.keys()}` === "apples,pears,plums");
});

/** The text of a function that writes to the cluster of the variables, or to other endpoints, and returns how that has ended. */
const WRITE = `async (endpoints) => {
  const { Client } = require("raftmap");
  const client = endpoints ? new Client(endpoints, { timeoutMs: 60000 }) : Client.fromEnvironment({ timeoutMs: 60000 });
  return await client.put("written", "1").then(() => "written", (error) => error.message).finally(() => client.close());
}`;
const REFUSED = /^a test server is running/;

test("worker threads and child processes do not reach a real cluster either", async (context) => {
  const real = await Cluster.start(context, { size: 1, insecure: true });
  Object.assign(process.env, real.environment);
  const before = { ...process.env };
  const startWorker = (options) => {
    const program = `const { parentPort } = require("node:worker_threads");
      parentPort.on("message", async (endpoints) => parentPort.postMessage(await (${WRITE})(endpoints)));`;
    const worker = new Worker(program, { eval: true, ...options });
    context.after(() => worker.terminate());
    return async (endpoints) => (worker.postMessage(endpoints), (await once(worker, "message"))[0]);
  };
  const inChild = async (endpoints, env) => {
    return (await promisify(execFile)(process.execPath, ["--eval", `(${WRITE})(${JSON.stringify(endpoints)}).then(console.log)`], { env })).stdout;
  };
  const earlier = startWorker();

  const server = await testServer(context);
  const later = startWorker();
  for (const write of [earlier, later, inChild]) assert.match(await write(), REFUSED);
  assert.match(await startWorker({ env: {} })(real.addresses), REFUSED);
  assert.match(await inChild(real.addresses, server.environment), REFUSED);
  await assert.rejects(inChild(undefined, { RAFTMAP_ENDPOINTS: process.env.RAFTMAP_ENDPOINTS, RAFTMAP_INSECURE: "true" }), /is not an endpoint/);
  await assert.rejects(run(`${original.RAFTMAP_BIN}`, "put", "written", "1"), /pass-server.environment/);
  assert.deepEqual([await earlier(server.endpoint), await inChild(undefined, server.environment)], ["written", "written\n"]);
  assert.equal((await real.command("count")).trim(), "0");

  await server.stop();
  assert.deepEqual({ ...process.env }, before);
  assert.deepEqual([await earlier(), await later()], ["written", "written"]);
});

test("concurrent servers are independent, and stop with their contexts under fake timers", async (context) => {
  context.mock.timers.enable();
  /** @type {(() => Promise<void>)[]} */
  const hooks = [];
  const started = await Promise.all([1, 2, 3].map(() => testServer({ after: (hook) => hooks.push(hook) })));
  for (const [stopped, { client }] of started.entries()) {
    assert.deepEqual(traces(), [3 - stopped, 3 - stopped]);
    assert.ok(await client.typed("").setIfAbsent("first", true));
    await hooks[stopped]();
  }
  assert.deepEqual(traces(), [0, 0]);
});

const ENDINGS = {
  "SIGKILL": 'process.kill(process.pid, "SIGKILL")',
  "SIGKILL of the group": 'process.kill(0, "SIGKILL")',
  "Ctrl-C": 'process.kill(0, "SIGINT")',
  "process.exit": "process.exit(1)",
  "a forgotten stop": "process.stdin.destroy()",
};

for (const [name, ending] of Object.entries(ENDINGS)) {
  test(`nothing is left after ${name}`, { timeout: 2 * PATIENCE_MS }, async (context) => {
    const program = `require("raftmap/testing").testServer().then(async ({ client }) => {
      console.log(await client.put("a", "1"));
      process.stdin.once("data", () => ${ending});
    })`;
    const child = spawn(process.execPath, ["--eval", program], { detached: true, stdio: ["pipe", "pipe", "inherit"] });
    context.after(() => child.kill("SIGKILL"));
    await once(child.stdout, "data");
    assert.deepEqual(traces(), [1, 1]);
    child.stdin.write("\n");
    await once(child, "close");
    await nothingIsLeft();
  });
}

test("a server that failed is reported, once", async () => {
  const server = await testServer();
  process.kill(servers()[0], "SIGKILL");
  await assert.rejects(server.stop(), /was killed by SIGKILL during the test/);
  await server.stop();
});

test("a failed start says why", async (context) => {
  const failures = {
    "echo 'the disk is full' >&2; exit 5": "exited with code 5 before it was ready.\nthe disk is full",
    "head -c 200000 /dev/zero >&2; echo why >&2; exit 1": "exited with code 1 before it was ready.*why$",
    "echo hello; read line": 'printed "hello" instead of its addresses.*npm install',
  };
  for (const [script, message] of Object.entries(failures)) {
    const path = mockProgram(script);
    await assert.rejects(testServer(context), { message: new RegExp(`^${path} \\(from RAFTMAP_BIN\\) ${message}`, "s") });
  }
  await assert.rejects(testServer(/** @type {any} */ (() => {})), { name: "TypeError", message: /not a function; elsewhere, pass nothing/ });
});

test("the program is found in order", async () => {
  const fails = (/** @type {RegExp} */ message) => assert.rejects(testServer(), { message });
  const path = mockProgram("exit 1");
  mkdirSync("node_modules/raftmap-server", { recursive: true });
  writeFileSync("node_modules/raftmap-server/index.js", `exports.program = () => require("node:fs").readlinkSync(__dirname + "/program");`);
  symlinkSync(path, "node_modules/raftmap-server/program");
  process.env.PATH = folder;
  await fails(/from RAFTMAP_BIN/);
  delete process.env.RAFTMAP_BIN;
  await fails(/from the package raftmap-server/);
  rmSync("node_modules/raftmap-server/program");
  await fails(/from PATH/);
  chmodSync(path, 0o644);
  await fails(/cannot find the program raftmap.*raftmap-server has no program \(ENOENT/);
  process.chdir(here);
  await fails(/raftmap-server is not installed.*npm install.*cargo install/s);
  process.env.RAFTMAP_BIN = path;
  await fails(/cannot run .*: permission denied.*npm install/s);
  process.env.RAFTMAP_BIN = join(path, "below");
  await fails(/cannot run .*: not a directory.*npm install/s);
  const windows = 'Object.defineProperty(process, "platform", { value: "win32" }); require("raftmap/testing").testServer()';
  await assert.rejects(run(process.execPath, "--eval", windows), /WSL or in a Linux container/);
});

/** Jest gives each test file a copy of `process.env`, which its children do not inherit. */
const CHILD_IS_ISOLATED = `it("isolates a child", () => assert.ok(require("node:child_process").execSync("echo $RAFTMAP_ISOLATION").includes("port")));`;

/** The files of each project, its command, and what that prints. @type {Record<string, [Record<string, string>, string[], RegExp]>} */
const PROJECTS = {
  "node:test": [{ "stock.test.mjs": withContext }, ["node", "--test"], /pass 1\n/],
  "Vitest": [
    { "stock.test.mjs": withContext.replace("node:test", "vitest") },
    ["vitest", "run", "--no-color", `--testTimeout=${PATIENCE_MS}`],
    /Tests +1 passed/,
  ],
  "Jest's workers": [
    { "a.test.js": withHooks, "b.test.js": withHooks + CHILD_IS_ISOLATED },
    ["jest", "--maxWorkers=2", "--no-cache", "--transform={}", '--fakeTimers={"enableGlobally":true}', `--testTimeout=${PATIENCE_MS}`],
    /Tests: +3 passed/,
  ],
  "Mocha": [{ "test.js": withHooks }, ["mocha", `--timeout=${PATIENCE_MS}`], /1 passing/],
  "await using": [
    { "using.mts": 'import { testServer } from "raftmap/testing"; await using server = await testServer(); console.log(server.redisUrl);' },
    ["sh", "-c", "tsc --strict --skipLibCheck --target es2022 --module nodenext using.mts && node using.mjs"],
    /^redis:/,
  ],
};

for (const [name, [files, [command, ...options], expected]] of Object.entries(PROJECTS)) {
  test(`the manual's example works with ${name}`, async () => {
    for (const [file, code] of Object.entries({ "package.json": "{}", ...files })) writeFileSync(file, code);
    const { stdout, stderr } = await run(command, ...options);
    assert.match(stdout + stderr, expected);
    assert.deepEqual(traces(), [0, 0]);
  });
}
