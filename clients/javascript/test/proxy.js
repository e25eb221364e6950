// Ways to a server that a test can break.

import { once } from "node:events";
import http2 from "node:http2";
import { connect, createServer } from "node:net";
import { setTimeout } from "node:timers";

/**
 * Passes connections on to a server until the test ends.
 * @param {{ after(end: () => void): void }} context
 * @param {string} address
 * @param {number} [pauseMs] after each part, of up to 64 KiB, that the server has sent
 */
export async function startProxy(context, address, pauseMs) {
  const sockets = new Set();
  const clients = new Set();
  let isWithheld = false;
  let sent = "";
  let receivedBytes = 0;
  const proxy = createServer((client) => {
    clients.add(client);
    const server = connect(Number(address.split(":")[1]), "127.0.0.1");
    for (const [from, to] of [[client, server], [server, client]]) {
      sockets.add(from);
      from.on("error", () => {}).on("close", () => (from === server || clients.has(client)) && to.destroy());
      from.on("data", (data) => from === client || !isWithheld ? to.write(data) : undefined);
    }
    if (pauseMs) {
      server.on("data", () => {
        server.pause();
        setTimeout(() => server.resume(), pauseMs);
      });
    }
    client.on("data", (data) => (sent += data));
    server.on("data", (data) => (receivedBytes += data.length));
  }).listen(0, "127.0.0.1");
  const cut = () => sockets.forEach((socket) => socket.destroy());
  context.after(() => {
    cut();
    proxy.close();
  });
  await once(proxy, "listening");
  return {
    address: `127.0.0.1:${proxy.address().port}`,
    /** Whether a client has sent this text, without TLS. */
    hasPassed: (text) => sent.includes(text),
    /** How much the server has sent. */
    receivedBytes: () => receivedBytes,
    /** Drops what the server answers, until `cut`. */
    withhold: () => (isWithheld = true),
    /** Ends all connections. */
    cut: () => {
      isWithheld = false;
      cut();
    },
    /** Ends all connections, but the server does not notice. */
    cutUnnoticed: () => {
      const cutOff = [...clients];
      clients.clear();
      cutOff.forEach((client) => client.destroy());
    },
  };
}

/**
 * A proxy that speaks HTTP/2 without TLS, and runs until the test ends.
 * @param {{ after(end: () => void): void }} context
 * @param {string} address
 * @param {{ requestsMax?: number, buffers?: boolean }} options `requestsMax`: then it retires a connection with a graceful GOAWAY.
 *   `buffers`: it passes a request on only when that has ended.
 */
export async function startHttpProxy(context, address, { requestsMax = Infinity, buffers = false }) {
  const upstream = http2.connect(`http://${address}`).on("error", () => {});
  const sessions = [];
  const paths = [];
  const proxy = http2.createServer().on("session", (session) => {
    let count = 0;
    sessions.push(session.on("error", () => {}));
    session.on("stream", async (stream, headers) => {
      stream.on("error", () => {});
      if (++count === requestsMax) session.goaway();
      const body = buffers ? stream.iterator({ destroyOnReturn: false }) : [];
      const pieces = [];
      try {
        for await (const piece of body) pieces.push(piece);
      } catch {
        return;
      }
      if (stream.closed) return;
      paths.push(headers[":path"]);
      const passed = upstream.request(headers).on("error", () => stream.destroy());
      passed.on("response", (response) => stream.closed || (stream.respond(response), passed.pipe(stream)));
      stream.on("close", () => passed.destroy());
      if (buffers) passed.end(Buffer.concat(pieces));
      else stream.pipe(passed);
    });
  });
  context.after(() => {
    for (const session of [upstream, ...sessions]) session.destroy();
    proxy.close();
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  return {
    address: `127.0.0.1:${proxy.address().port}`,
    connections: () => sessions.length,
    /** How many requests of a call, such as `Map/Scan`, it has passed on. */
    count: (call) => paths.filter((path) => path.endsWith(call)).length,
  };
}
