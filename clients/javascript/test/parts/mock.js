// A server on a port of this machine that answers as a test says, and counts its connections.

import { once } from "node:events";
import http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

const ENTRY = { key: "YQ==", value: "MQ==", revision: "5" };

const CODES = { INVALID: 1, TOO_LARGE: 2, OVERLOADED: 3, DEADLINE: 6, DENIED: 12, SESSION_UNKNOWN: 13, UNSUPPORTED: 18 };

/** An answer that is a `Failure` with the outcome NOT_APPLIED. */
export class Refusal {
  constructor(code, field = "") {
    const value = Buffer.concat([Buffer.of(0x10, 1, 0x20, CODES[code], 0x2a, field.length), Buffer.from(field)]).toString("base64");
    this.details = [{ type: "raftmap.v1.Failure", value }];
  }
}

/** The answer of a proxy that has no route for a call. */
export const NOT_FOUND = {};

/** What it answers unless a test says something else. A function gets the request. `undefined`: no answer. */
const ANSWERS = {
  Members: { term: "1" },
  OpenSession: { sessionId: "7", maxInFlight: 10_000 },
  Get: { results: [{ entry: ENTRY }] },
  Put: { revision: "5", previous: [{ entry: ENTRY }] },
  Delete: { revision: "5", deleted: "1", previous: [{ entry: ENTRY }] },
  DropMap: { revision: "5", dropped: true },
  Maps: { maps: ["", "carts"] },
  Txn: { revision: "5", succeeded: true, results: [{}] },
  Scan: { revision: "5", entries: [ENTRY], done: true },
  Read: { revision: "5", entries: [ENTRY], done: true },
  WatchPage: { through: "5", reset: true },
};

/** @param {string} text */
const envelope = (text, flags = 0) => Buffer.concat([Buffer.of(flags, 0, 0, text.length >> 8, text.length), Buffer.from(text)]);

/**
 * Starts a server that ends with the test.
 * @param {{ after(end: () => void): void }} context
 * @param {{ delayMs?: number, [method: string]: any }} [options]
 */
export async function startMock(context, { delayMs = 0, ...changes } = {}) {
  const answers = { ...ANSWERS, ...changes };
  /** @type {Set<import("node:http2").ServerHttp2Session>} */
  const sessions = new Set();
  const mock = { address: "", accepted: 0, requests: [], get open() { return sessions.size; }, close: () => {} };
  const server = http2.createServer({ settings: { maxConcurrentStreams: 256 } });
  server.on("session", (session) => {
    mock.accepted += 1;
    sessions.add(session);
    session.on("close", () => sessions.delete(session)).on("error", () => {});
  });
  server.on("stream", async (stream, headers) => {
    stream.on("error", () => {});
    const method = headers[":path"].split("/").pop();
    if (method === "Pipeline") return; // like a proxy that waits for the end of a request
    const pieces = [];
    for await (const piece of stream.iterator({ destroyOnReturn: false })) {
      pieces.push(piece);
      if (method === "Read") break; // its request stays open for further pages
    }
    const body = Buffer.concat(pieces);
    const message = JSON.parse(body[0] === 0 ? body.subarray(5) : body);
    const request = message.scan ?? message;
    mock.requests.push({ method, request, timeoutMs: Number(headers["connect-timeout-ms"]) });
    const answer = typeof answers[method] === "function" ? answers[method](request) : answers[method];
    if (delayMs > 0 && method !== "Members") await sleep(delayMs);
    if (answer === undefined || stream.destroyed) return;
    stream.respond({ ":status": answer instanceof Refusal ? 400 : answer === NOT_FOUND ? 404 : 200 });
    const text = JSON.stringify(answer);
    stream.end(["Scan", "Read", "Count"].includes(method) ? Buffer.concat([envelope(text), envelope("{}", 2)]) : text);
  });
  mock.close = () => {
    server.close();
    for (const session of sessions) session.destroy();
  };
  context.after(mock.close);
  await once(server.listen(0, "127.0.0.1"), "listening");
  mock.address = `127.0.0.1:${server.address().port}`;
  return mock;
}
