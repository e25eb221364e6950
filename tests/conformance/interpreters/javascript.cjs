// Runs programs with the JavaScript client: javascript.cjs PACKAGE ENDPOINT. `session.py` has the protocol.

"use strict";

const { readSync, writeSync } = require("node:fs");
const { setImmediate: nextIteration, setTimeout: sleep } = require("node:timers/promises");

/** @type {typeof import("../../../clients/javascript/types/index.cjs")} */
const { Client, DecodeError, NotApplied, OutcomeUnknown, outsideTransaction } = require(process.argv[2]);

/** @typedef {{ n: number, size: number }} Part */
/** @typedef {{ n: number, tag: string, part: Part, items: Part[] }} Value */
/** @typedef {import("../../../clients/javascript/types/index.cjs").Transaction} Transaction */

const DAY_MS = 86_400_000;
/** The map whose values are integers. */
const NUMBERS = 2;

/** An error of the program itself. */
class Thrown extends Error {}

/** @param {Part} stored */
const parsePart = ({ n, size = 7 }) => ({ n, size });
/** @param {any} stored @returns {Value} */
const parse = ({ n, tag = "none", part, items }) => ({ n, tag, part: parsePart(part), items: items.map(parsePart) });

/** @param {unknown} message */
const send = (message) => writeSync(1, `${JSON.stringify(message)}\n`);

/** Blocks, because the function of an update cannot wait. */
function receive() {
  const buffer = Buffer.alloc(1 << 16);
  let text = "";
  while (!text.endsWith("\n")) text += buffer.toString("utf8", 0, readSync(0, buffer) || process.exit());
  return JSON.parse(text);
}

/** A typed map has no pop of its own. @param {Transaction} tx @param {any} map @param {string} key */
async function pop(tx, map, key) {
  const value = await tx.get(map, key);
  tx.delete(map, key);
  return value;
}

/** @param {any} lock */
async function isHeld(lock) {
  try {
    return await lock.transact(() => true);
  } catch (error) {
    if (error instanceof NotApplied) return false;
    throw error;
  }
}

class Run {
  /** @type {unknown[]} */
  results = [];
  woke = false;
  #abort = new AbortController();

  /** @param {InstanceType<typeof Client>} client @param {{ call: string, maps: string[], steps: any[], timeout_ms: number }} program */
  constructor(client, program) {
    this.client = client;
    this.program = program;
    this.maps = program.maps.map((name, at) => client.typed(name, at === NUMBERS ? {} : { parse }));
  }

  async call() {
    const { client, program: { call, maps, steps, timeout_ms: timeoutMs } } = this;
    const options = { timeoutMs, signal: this.#abort.signal };
    if (call === "transaction") return await client.transact((tx) => this.#inTransaction(tx), options);
    if (call === "named keys") return await this.maps[0].transact(["a", "b", "c"], (values) => void this.#inMap(values), options);
    if (call === "update") {
      const ttlMs = Math.max(...steps.map(({ days = 0 }) => days)) * DAY_MS || undefined;
      return await this.maps[0].update("a", (value) => this.#inMap(new Map(value && [["a", value]])).get("a"), { ...options, ttlMs });
    }
    if (call === "direct") return await this.#withoutFunction();
    const lock = await client.map(maps[1]).lock("lock", { ttlMs: 600_000 });
    try {
      await (call === "lock" ? lock.transact((tx) => this.#inTransaction(tx), options) : this.#withoutFunction(lock));
    } catch (error) {
      await lock.release().catch(() => {});
      throw error;
    }
    return await lock.release();
  }

  /** @param {any} [lock] */
  async #withoutFunction(lock) {
    const { client, program: { maps, steps } } = this;
    for (const { op, place = "0", options: { limit, reverse, ...range } = {} } of steps) {
      const objects = client.typed(maps[place[0]], { parse });
      if (op === "pop") this.#returned(await client.transact((tx) => pop(tx, objects, place.slice(1))));
      else if (op === "range") this.#returned(await objects.deleteRange(range, { limit, reverse }));
      else if (op === "lose") await client.map(maps[1]).delete("lock");
      else if (op === "look") this.#returned(await isHeld(lock));
      else await this.#pause();
    }
  }

  /** @param {Transaction} tx */
  async #inTransaction(tx) {
    /** @type {(Value | undefined)[]} */
    const variables = [];
    this.results = [];
    for (const step of this.program.steps) {
      const { op, place = "0", target, days = 0 } = step;
      const [map, key, value] = [this.maps[place[0]], place.slice(1), variables[step.of]];
      const options = { ttlMs: days * DAY_MS || undefined };
      if (op === "get") this.#returned(variables[step.to] = await tx.get(map, key));
      else if (op === "has") this.#returned(await tx.has(map, key));
      else if (op === "set" && value) tx.set(map, key, value, options);
      else if (op === "replace" && value) tx.replace(map, key, value, options);
      else if (op === "delete") tx.delete(map, key);
      else if (op === "move") this.#returned(await tx.move(map, key, this.maps[target[0]], target.slice(1)));
      else if (op === "expire") this.#returned(await tx.expire(map, key, days * DAY_MS));
      else if (op === "range") this.#returned(await this.#range(tx, step, variables));
      else if (op === "add") tx.add(map, key, step.number);
      else if (op === "get number") this.#returned(await tx.get(map, key));
      else if (op === "set number") tx.set(map, key, step.number);
      else if (op === "escape") await (step.meant ? outsideTransaction(() => map.get("z")) : step.writes ? map.clear() : map.get("z"));
      else await this.#local(step, variables);
    }
  }

  /** @param {Transaction} tx @param {any} step @param {(Value | undefined)[]} variables */
  async #range(tx, { place, kind, options, to }, variables) {
    const [map, { limit, reverse, ...range }] = [this.maps[place], options];
    if (kind === "count") return await tx.size(map, { ...range, limit });
    if (kind === "delete") return await tx.deleteRange(map, range, { limit, reverse });
    const scan = kind === "keys" ? tx.keys(map, options) : tx.entries(map, options);
    /** @type {any[]} */
    const items = [];
    // Loops and arrays read in different ways.
    if (this.program.steps.length % 2) items.push(...await scan);
    else for await (const item of scan) items.push(item);
    if (kind === "items" && Number(place) !== NUMBERS) variables[to] = items[0]?.[1];
    return items;
  }

  /** @param {Map<string, any>} values */
  #inMap(values) {
    /** @type {(Value | undefined)[]} */
    const variables = [];
    this.results = [];
    for (const step of this.program.steps) {
      const [key, value] = [step.place?.slice(1), variables[step.of]];
      if (step.op === "get") this.#returned(variables[step.to] = values.get(key));
      else if (step.op === "set" && value) values.set(key, value);
      else if (step.op === "delete") values.delete(key);
      else this.#local(step, variables);
    }
    return values;
  }

  /** @param {unknown} result */
  #returned(result) {
    this.results.push(structuredClone(result));
  }

  /** @param {any} step @param {(Value | undefined)[]} variables */
  #local({ op, of, to, field, number, value: fresh, if_absent: ifAbsent }, variables) {
    const value = variables[of];
    if (op === "new" && !(ifAbsent && variables[to])) variables[to] = structuredClone(fresh);
    else if (op === "copy") variables[to] = structuredClone(value);
    else if (op === "change" && value && field === "items") value.items.push({ n: number, size: 1 });
    else if (op === "change" && value) (field === "part" ? value.part : value).n += number;
    return op === "pause" ? this.#pause() : undefined;
  }

  #pause() {
    send(null);
    const order = receive();
    if (order === "throw") throw new Thrown();
    if (order.startsWith("cancel")) setTimeout(() => this.#abort.abort(), order === "cancel" ? 0 : 30);
    return ["hang", "cancel"].includes(order) ? sleep(10 * this.program.timeout_ms).then(() => (this.woke = true)) : undefined;
  }
}

/** @param {any} error */
function nameOf(error) {
  if (error instanceof Thrown) return "thrown";
  if (error instanceof NotApplied) return "not applied";
  if (error instanceof OutcomeUnknown) return "unknown";
  if (error instanceof DecodeError) return "unreadable";
  if (error.code === "RAFTMAP_TRANSACTION") return "beside tx";
  return error instanceof TypeError ? "type error" : "other";
}

async function main() {
  const client = new Client(process.argv[3], { timeoutMs: 60_000, discover: false });
  /** @type {string[]} */
  const warnings = [];
  process.on("warning", ({ message }) => warnings.push(message));
  for (;;) {
    const run = new Run(client, receive());
    const response = await run.call().then(() => ({ results: run.results }), (error) => ({ error: nameOf(error), message: `${error}` }));
    await nextIteration();
    send({ ...response, warned: warnings.splice(0), woke: run.woke });
  }
}

void main();
