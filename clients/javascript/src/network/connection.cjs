// A connection to one server: HTTP/2, with TLS or without.

"use strict";

const http2 = require("node:http2");
const net = require("node:net");
const tls = require("node:tls");
const { clearInterval, setInterval } = require("node:timers");
const { Failed } = require("../attempts.cjs");
const { parseJson } = require("../json.cjs");
const { Limit } = require("../waiting.cjs");
const { hostAndPort, normalize, withoutZone } = require("./endpoints.cjs");
const { ABSENT, HEADER } = require("./home.cjs");
const { isLookingUp, lookup } = require("./lookup.cjs");
const { Pipelines } = require("./pipeline.cjs");
const { envelope, failureIn, failureOf } = require("./protocol.cjs");
const { Responses } = require("./responses.cjs");

// A server that owes a response and sends nothing is asked for a sign of life. After this many intervals without any, it is given up.
const CHECK_INTERVAL_MS = 400;
const SILENT_INTERVALS_MAX = 3;

// A server takes 256 or more requests at once on one connection. Those that wait leave room for all others, or have connections of their own.
const WAITING_MAX = 40;
const WAITING_MAX_APART = 240;

// How much a server may send before it is read, in bytes.
const STREAM_WINDOW = 1 << 20;
const CONNECTION_WINDOW = 16 << 20;
const SESSION_MEMORY_MB = 256; // Node's own limit is less than a few large requests take

const { NGHTTP2_CANCEL } = http2.constants;

const STREAM_HEADERS = { "content-type": "application/connect+json" };

/** Why there is no connection, by the code of the error: the first that matches. Other errors may be gone a moment later. */
const REFUSALS = /** @type {[RegExp, string][]} */ ([
  [/ALERT_CERTIFICATE_REQUIRED$/, "the server requires a client certificate"],
  [/ALERT_.*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR|ACCESS_DENIED)/, "the server rejected the client's certificate"],
  [/^ERR_TLS_CERT_ALTNAME_INVALID$/, "the server's certificate is for other addresses"],
  [/^CERT_HAS_EXPIRED$/, "the server's certificate has expired"],
  [/^CERT_NOT_YET_VALID$/, "the server's certificate is not valid yet"],
  [/CERT|VERIFY|ISSUER/, "the server's certificate is not signed by the given CA"],
  [/^ERR_SSL_(WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/, "the server does not use TLS, but the client does"],
]);

class Connection {
  #session;
  #socket;
  #credentials;
  #security;
  #onLost;
  #headers;
  #pipelines = new Pipelines(() => this.#request("Map/Pipeline", STREAM_HEADERS));
  /** @type {unknown} */
  #error;
  #hasAnswered = false;
  /** It takes no new requests, but those in progress get their responses. */
  #isDraining = false;
  #waiting = 0;
  #silentIntervals = 0;
  #bytesRead = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #checks;
  /** Requests that wait at the server. */
  #waitingThere = 0;
  #waitingThereMax = WAITING_MAX;
  /** Another connection to the server, for more of them. @type {Connection | undefined} */
  #apart;

  /**
   * Starts to connect. Requests can be sent at once.
   * @param {string} server
   * @param {import("./credentials.cjs").Secrets | undefined} credentials
   * @param {import("./home.cjs").Home} home the only cluster for which it carries requests
   * @param {() => void} onLost called when no further request can be sent
   */
  constructor(server, credentials, home, onLost) {
    this.home = home;
    this.server = server;
    this.#credentials = credentials;
    this.#onLost = onLost;
    const security = this.#security = credentials?.current();
    const authority = withoutZone(server);
    const bearer = security?.token ? { authorization: `Bearer ${security.token}`, [http2.sensitiveHeaders]: ["authorization"] } : {};
    // The default of Node.js lacks the brackets of an IPv6 address.
    this.#headers = { ":authority": authority, ...bearer };
    const place = { ...hostAndPort(server), lookup };
    const { host } = place;
    const secured = {
      secureContext: security?.context,
      servername: net.isIP(host) ? undefined : host,
      ALPNProtocols: ["h2"],
      rejectUnauthorized: true, // whatever the environment says
    };
    const socket = security ? tls.connect({ ...place, ...secured }) : net.connect(place);
    this.#socket = socket.unref().on("error", (error) => (this.#error ??= error));
    this.#session = http2.connect(`${security ? "https" : "http"}://${authority}`, {
      createConnection: () => socket,
      settings: { enablePush: false, initialWindowSize: STREAM_WINDOW },
      maxSessionMemory: SESSION_MEMORY_MB,
    });
    this.#session
      .on("error", (error) => (this.#error ??= error))
      .on("connect", () => this.isOpen && this.#session.setLocalWindowSize(CONNECTION_WINDOW))
      .on("remoteSettings", () => (this.#hasAnswered = true))
      .on("goaway", () => this.#drain())
      .on("goaway", onLost)
      .on("close", onLost)
      .on("close", () => (this.#isDraining ? this.#apart?.retire() : this.#apart?.close()));
  }

  /** Whether requests can be sent. */
  get isOpen() {
    return !this.#session.closed && !this.#session.destroyed;
  }

  /** Whether it is known that no proxy holds back a request until its end. */
  get isDuplex() {
    return this.#pipelines.isAccepted;
  }

  /** Whether nothing is left of it. */
  get isDestroyed() {
    return this.#session.destroyed;
  }

  /** Asks the server for its cluster and the members. @param {number} timeoutMs */
  async greet(timeoutMs) {
    let identity = ABSENT;
    /** @type {import("./servers.cjs").Members} */
    const response = await this.call("Cluster/Members", "{}", timeoutMs, undefined, (headers) => (identity = `${headers[HEADER] ?? ABSENT}`));
    const { clusterId: name = "", members = [] } = response;
    const addresses = members.flatMap(({ clientAddress }) => normalize(clientAddress) ?? []);
    return { response, seen: { server: this.server, mark: { identity, name }, members: addresses } };
  }

  /**
   * Sends a request and returns the response.
   * @param {string} method such as `Map/Get`
   * @param {string} message
   * @param {number} timeoutMs
   * @param {Limit} [outer]
   * @param {(headers: import("node:http2").IncomingHttpHeaders) => void} [onHeaders]
   * @returns {Promise<any>}
   */
  async call(method, message, timeoutMs, outer, onHeaders) {
    const headers = { "content-type": "application/json", "connect-timeout-ms": `${serverMs(timeoutMs)}` };
    const stream = this.#request(method, headers, message);
    const limit = new Limit(timeoutMs, "elsewhere", outer);
    if (onHeaders) stream.on("response", onHeaders);
    // A large response is not requested again while more of it arrives.
    stream.on("data", () => limit.restart());
    try {
      const { status, text } = await this.#owed(limit.wait(read(stream)));
      const response = parseJson(text);
      if (status === 200 && response) return response;
      throw this.#refusal(response, `the response has HTTP status ${status}`);
    } catch (error) {
      stream.close(NGHTTP2_CANCEL);
      throw this.#failed(error);
    } finally {
      limit.end();
    }
  }

  /**
   * Does the same, in one message with the other calls of this iteration of the event loop if that is possible.
   * @param {string} method
   * @param {string} message
   * @param {number} timeoutMs
   * @param {Limit} outer
   * @returns {Promise<any>}
   */
  async callTogether(method, message, timeoutMs, outer) {
    const limit = new Limit(timeoutMs, "elsewhere", outer);
    let outcome;
    this.#expect();
    try {
      const sent = this.isOpen && this.#pipelines.call(method, message, serverMs(timeoutMs), limit);
      if (sent) outcome = await sent;
    } catch (error) {
      throw this.#failed(error);
    } finally {
      this.#waiting -= 1;
      limit.end();
    }
    if (outcome?.response) return outcome.response;
    if (outcome) {
      const failure = failureOf(outcome.failure);
      if (failure.code !== "UNAUTHENTICATED") throw Failed.refused(this.server, failure);
      // The server identified the client when the stream began. It does so anew for a request.
      this.#pipelines.end();
    }
    return await this.call(method, message, timeoutMs, outer);
  }

  /**
   * Does the same with a request that waits at the server.
   * @param {string} method
   * @param {string} message
   * @param {number} timeoutMs
   * @param {Limit} [outer]
   * @returns {Promise<any>}
   */
  async callWaiting(method, message, timeoutMs, outer) {
    if (this.#waitingThere >= this.#waitingThereMax) return await this.#apartFromCalls().callWaiting(method, message, timeoutMs, outer);
    this.#waitingThere += 1;
    try {
      return await this.call(method, message, timeoutMs, outer);
    } finally {
      this.#waitingThere -= 1;
    }
  }

  #apartFromCalls() {
    if (this.#apart) return this.#apart;
    const apart = new Connection(this.server, this.#credentials, this.home, () => {
      if (this.#apart === apart) this.#apart = undefined;
    });
    apart.#waitingThereMax = WAITING_MAX_APART;
    return (this.#apart = apart);
  }

  /**
   * Sends a request whose response is a stream of messages.
   * @param {string} method
   * @param {string} message
   * @param {boolean} isPaced whether each further message needs a further request
   * @param {number} timeoutMs for the first message
   */
  stream(method, message, isPaced, timeoutMs) {
    if (isPaced) this.#pipelines.probe();
    const headers = { ...STREAM_HEADERS, "connect-timeout-ms": `${serverMs(timeoutMs)}` };
    const stream = this.#request(method, headers, isPaced ? undefined : envelope(message));
    const responses = new Responses(stream, isPaced, (error, otherwise) => this.#refusal(error, otherwise));
    if (isPaced) responses.send(message);
    return {
      /** The next message. @param {Limit} limit @param {() => void} [onPiece] called when a part of it arrives */
      next: async (limit, onPiece) => {
        try {
          return await this.#owed(limit.wait(responses.next(onPiece)));
        } catch (error) {
          throw this.#failed(error).inScan();
        }
      },
      send: (/** @type {string} */ further) => responses.send(further),
      close: () => responses.close(),
    };
  }

  /**
   * @param {string} method
   * @param {import("node:http2").OutgoingHttpHeaders} headers
   * @param {string | Buffer} [body] Without it, the request stays open.
   */
  #request(method, headers, body) {
    const request = { ":method": "POST", ":path": `/raftmap.v1.${method}`, "connect-protocol-version": "1" };
    try {
      const stream = this.#session.request({ ...request, ...headers, ...this.#headers, ...this.home.headers });
      stream.on("error", () => {}); // the reader of the response gets the error
      if (body !== undefined) stream.end(body);
      return stream;
    } catch (cause) {
      // The connection ended a moment ago.
      throw new Failed("the connection is closed", { server: this.server, cause });
    }
  }

  /** @param {any} error @param {string} otherwise */
  #refusal(error, otherwise) {
    const failure = failureIn(error);
    if (!failure) return new Failed(error?.message ?? otherwise, { maybeApplied: true });
    const failed = Failed.refused(this.server, failure);
    if (failure.code !== "UNAUTHENTICATED" || this.#credentials?.current() === this.#security) return failed;
    // The files were renewed since this connection began.
    this.retire();
    this.#onLost();
    return failed.with({ next: "again" });
  }

  /** What a request ends with that was sent. @param {unknown} error */
  #failed(error) {
    if (error instanceof Failed && error.facts.server) return error;
    // The request crossed a GOAWAY, and was not processed (RFC 9113, section 8.7).
    if (/NGHTTP2_REFUSED_STREAM/.test(`${error}`)) return new Failed("the server refused the stream", { server: this.server, cause: error });
    const failed = error instanceof Failed ? error : this.#lost(error);
    return failed.with({ server: this.server, maybeApplied: true });
  }

  /** Why the connection does not work. @param {unknown} error */
  #lost(error) {
    const cause = /** @type {any} */ (this.#error ?? error);
    const code = `${cause?.code ?? ""}`;
    const [, refusal] = REFUSALS.find(([pattern]) => pattern.test(code)) ?? [];
    if (this.#hasAnswered || (!refusal && (this.#security || this.#socket.bytesRead === 0))) {
      // If a host has several addresses, the error has one for each, and no message.
      const errors = cause instanceof AggregateError ? cause.errors : [cause];
      return new Failed(errors.map((each) => each?.message).join(", ") || "the connection was lost", { cause });
    }
    const plain = "the server does not speak HTTP/2 without TLS: it probably uses TLS, but the client does not";
    const reason = refusal ? `${refusal} (${code})` : plain;
    return new Failed(reason, { next: "end", cause });
  }

  /**
   * Checks that the server is there while it owes a response.
   * @template T
   * @param {Promise<T>} response
   */
  async #owed(response) {
    this.#expect();
    try {
      return await response;
    } finally {
      this.#waiting -= 1;
    }
  }

  /** The server owes one more response. */
  #expect() {
    this.#waiting += 1;
    if (this.#checks) return;
    this.#bytesRead = this.#socket.bytesRead;
    this.#checks = setInterval(() => this.#check(), CHECK_INTERVAL_MS).unref();
  }

  /** Counts intervals, not time: if this process was busy, what the server sent meanwhile is read before the next one. */
  #check() {
    const { bytesRead } = this.#socket;
    this.#silentIntervals = bytesRead === this.#bytesRead ? this.#silentIntervals + 1 : 0;
    this.#bytesRead = bytesRead;
    // Node.js sends no ping on a connection that is closing, so only their timeouts end its requests.
    if (!this.isOpen || (this.#silentIntervals === 0 && this.#waiting === 0)) {
      clearInterval(this.#checks);
      this.#checks = undefined;
    } else if (this.#silentIntervals > SILENT_INTERVALS_MAX) {
      this.close(new Error("the server stopped responding"));
    } else if (this.#silentIntervals === 1 && this.#hasAnswered) {
      this.#session.ping(() => {});
    }
  }

  /** Ends the connection once its requests have their responses, which can say that a write was not applied. */
  retire() {
    if (!this.#hasAnswered) return this.close();
    this.#drain();
    this.#session.close();
  }

  #drain() {
    this.#isDraining = true;
    this.#pipelines.end();
  }

  /** Ends the connection and the requests on it. @param {Error} [error] */
  close(error) {
    if (isLookingUp(hostAndPort(this.server).host)) error = new Error("no name server responds");
    this.#error ??= error;
    this.#session.destroy(error);
    this.#apart?.close();
  }
}

/** The server gives up a little earlier than the client, so that its reason arrives in time. @param {number} timeoutMs */
const serverMs = (timeoutMs) => Math.ceil(timeoutMs - Math.min(timeoutMs * 0.1, 1000));

/**
 * @param {import("node:http2").ClientHttp2Stream} stream
 * @returns {Promise<{ status: number, text: string }>}
 */
function read(stream) {
  return new Promise((resolve, reject) => {
    let status = 0;
    /** @type {Buffer[]} */
    const pieces = [];
    stream
      .on("response", (headers) => (status = headers[":status"] ?? 0))
      .on("data", (/** @type {Buffer} */ piece) => pieces.push(piece))
      .on("end", () => status && resolve({ status, text: Buffer.concat(pieces).toString() }))
      .on("error", reject)
      .on("close", () => {
        // An error is expensive, because of its stack trace.
        if (!status || !stream.readableEnded) reject(new Error("the connection was lost"));
      });
  });
}

exports.Connection = Connection;
