// Keeps clients from real clusters while a test server runs: in the test's own thread, in its worker threads and in its child processes.
//
// Threads share a table, so they see each start and stop. A child process inherits the isolations of its start, and keeps them.

"use strict";

const process = require("node:process");
const { getEnvironmentData, setEnvironmentData } = require("node:worker_threads");
const { unlessFailing } = require("./errors.cjs");
const { hostAndPort, normalize } = require("./network/endpoints.cjs");

/** Has the isolations for child processes, in JSON. */
const VARIABLE = "RAFTMAP_ISOLATION";
/** Begins the text that stands for the developer's `RAFTMAP_ENDPOINTS`. Other programs refuse it, and quote it up to a space. */
const HIDDEN = "hidden-by-testServer/pass-server.environment-to-this-program#";

/**
 * Lasts as long as one test server. `realPorts` are those of the developer's cluster, which can be on this machine too.
 * @typedef {{ pid: number, id: number, port: number, realPorts: number[] }} Isolation
 */

// The table has two counters, and then a cell for each port: its number, whether it is real, and the ID of its isolation. 0 is a free cell.
const [RUNNING, LAST_ID, FIRST_CELL, CELLS] = [0, 1, 2, 4096];
const [PORT_MASK, IS_REAL, ID_SHIFT, ID_MAX] = [0xffff, 1 << 16, 17, 2 ** 14 - 1];

/** New threads inherit it. It also survives if a test runner loads this module again for the code under test. */
const table = /** @type {Int32Array | undefined} */ (getEnvironmentData(VARIABLE)) ?? new Int32Array(new SharedArrayBuffer(4 * CELLS));
setEnvironmentData(VARIABLE, table);

/** The isolations of this process. @returns {Isolation[]} */
function own() {
  if (Atomics.load(table, RUNNING) === 0) return [];
  const cells = [...table.subarray(FIRST_CELL).filter(Boolean)];
  return cells.filter((cell) => !(cell & IS_REAL)).map((server) => {
    const id = server >> ID_SHIFT;
    const realPorts = cells.filter((cell) => cell & IS_REAL && cell >> ID_SHIFT === id).map((cell) => cell & PORT_MASK);
    return { pid: process.pid, id, port: server & PORT_MASK, realPorts };
  });
}

/** Deno requires a permission for variables. @returns {Isolation[]} */
const inVariable = () => unlessFailing(() => JSON.parse(process.env[VARIABLE] ?? "[]")) ?? [];

/** Those of the processes that have started this one. @type {Isolation[] | undefined} */
let inherited;

/** @returns {Isolation[]} */
function running() {
  inherited ??= inVariable().filter(({ pid }) => pid !== process.pid);
  return inherited.length > 0 ? [...inherited, ...own()] : own();
}

/** Returns the position of the cell. @param {number} value */
function addCell(value) {
  for (let at = FIRST_CELL; at < CELLS; at += 1) {
    if (Atomics.compareExchange(table, at, 0, value) === 0) return at;
  }
  throw new Error("too many test servers are running: stop each one after its test");
}

/** The ports in a list of addresses. @param {string} endpoints */
const portsIn = (endpoints) => endpoints.split(",").flatMap((text) => normalize(text.trim()) ?? []).map((address) => hostAndPort(address).port);

/**
 * Begins an isolation, and returns what ends it.
 * @param {string} server the test server's address
 * @param {string} [real] the developer's `RAFTMAP_ENDPOINTS`
 */
function isolate(server, real = "") {
  const id = (Atomics.add(table, LAST_ID, 1) % ID_MAX + 1) << ID_SHIFT;
  // The server's cell comes last and goes first, so that no thread sees an isolation without its real ports.
  const cells = [...new Set(portsIn(real))].map((port) => addCell(id | IS_REAL | port));
  cells.unshift(addCell(id | hostAndPort(server).port));
  Atomics.add(table, RUNNING, 1);
  return () => {
    if (cells.length > 0) Atomics.sub(table, RUNNING, 1);
    for (const at of cells.splice(0)) Atomics.store(table, at, 0);
  };
}

/** The text that stands for these endpoints. @param {string} endpoints */
const hide = (endpoints) => HIDDEN + encodeURIComponent(endpoints);

/** The endpoints that a text stands for. Any other text stays as it is. @param {string} text */
const unhide = (text) => (text.startsWith(HIDDEN) ? decodeURIComponent(text.slice(HIDDEN.length)) : text);

/**
 * The same for a new client, which then works after the test. A process that has got only this text has no isolation, and must refuse it.
 * @param {string} text
 */
const reveal = (text) => (unhide(text) !== text && running().length + inVariable().length > 0 ? unhide(text) : text);

/**
 * For a new client: a function that tells why it must not send requests now. A test's own client may use other local ports, such as a proxy's.
 * @param {string[]} endpoints
 * @returns {() => string | undefined}
 */
function refusalFor(endpoints) {
  const atCreation = running();
  /** @param {string} address @param {Isolation[]} active */
  const isAllowed = (address, active) => {
    const { host, port } = hostAndPort(address);
    if (!/^(localhost|127(\.\d+){3}|::1)$/.test(host)) return false;
    if (active.some((isolation) => isolation.port === port)) return true;
    const isOfTest = atCreation.some(({ pid, id }) => active.some((isolation) => isolation.pid === pid && isolation.id === id));
    return isOfTest && !active.some(({ realPorts }) => realPorts.includes(port));
  };
  return () => {
    const active = running();
    const refused = active.length > 0 ? endpoints.find((address) => !isAllowed(address, active)) : undefined;
    return refused && `a test server is running, so this client must not use ${refused}, which may be a real cluster: ` +
      "use the test server's client, or create a client for its endpoint";
  };
}

exports.hide = hide;
exports.isolate = isolate;
exports.portsIn = portsIn;
exports.refusalFor = refusalFor;
exports.reveal = reveal;
exports.running = running;
exports.unhide = unhide;
exports.VARIABLE = VARIABLE;
