// A way to a server that a test can break.

import { once } from "node:events";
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
