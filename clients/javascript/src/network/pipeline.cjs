// Sends the calls of one iteration of the event loop as one message of `Map/Pipeline`.
//
// A stream carries one message at a time, and is used again once all its calls have a response. So a slow call or a large response delays no
// call of a later iteration, and an error of the stream belongs to one message.
//
// For example, 3 gets start together, and go out on stream A with the tags 1 to 3. A put starts while get 2 has no response, so it takes
// stream B. Once get 2 is answered, A takes the next message, whose tags begin at 1 again.

"use strict";

const { NGHTTP2_CANCEL } = require("node:http2").constants;
const { setImmediate } = require("node:timers");
const { Envelopes, envelope, failureIn } = require("./protocol.cjs");

// Characters of JSON. A larger request gains nothing from sharing a message, and would delay the others in it.
const REQUEST_LENGTH_MAX = 32 << 10;
const MESSAGE_LENGTH_MAX = 256 << 10;

const IDLE_STREAMS_MAX = 8;

/** The calls that a pipeline takes, with their fields in `TaggedRequest`. @type {Record<string, string>} */
const FIELDS = { "Map/Get": "get", "Map/Put": "put", "Map/Delete": "delete", "Map/Txn": "txn" };

/** @typedef {import("node:http2").ClientHttp2Stream} Stream */
/** @typedef {import("../waiting.cjs").Limit} Limit */
/**
 * The response to a call, or `Failure` in JSON. Nothing if the server did not run the call, which then needs a request of its own.
 * @typedef {{ response?: any, failure?: any } | undefined} Outcome
 */
/**
 * @typedef {object} Waiting
 * @property {string} field
 * @property {string} text its `TaggedRequest`
 * @property {Limit} limit
 * @property {(outcome: Outcome) => void} resolve
 * @property {(error: unknown) => void} reject
 */

/** One stream, and the calls of its current message. */
class Pipe {
  #stream;
  #onFree;
  #envelopes = new Envelopes();
  /** The call with tag 1 comes first. One that has stopped waiting leaves a gap. @type {(Waiting | undefined)[]} */
  #calls = [];
  #waitingCount = 0;
  #length = 0;
  #isSent = false;
  /** Includes the calls that have stopped waiting. */
  #unanswered = 0;
  #hasResponses = false;
  isClosed = false;

  /** @param {Stream} stream @param {() => void} onFree called when it can take another message, or is closed */
  constructor(stream, onFree) {
    this.#stream = stream;
    this.#onFree = onFree;
    const lose = (/** @type {unknown} */ error) => this.isClosed || this.#fail(error ?? new Error("the connection was lost"));
    stream.on("data", (piece) => this.#read(/** @type {Buffer} */ (piece))).on("error", lose).on("end", lose).on("close", lose);
  }

  /** Whether the next message can take a request of this length. @param {number} length */
  hasRoom(length) {
    return !this.isClosed && !this.#isSent && this.#length > 0 && this.#length + length <= MESSAGE_LENGTH_MAX;
  }

  /**
   * Adds a call to the next message.
   * @param {string} field
   * @param {string} request
   * @param {number} serverMs
   * @param {Limit} limit
   * @returns {Promise<Outcome>}
   */
  add(field, request, serverMs, limit) {
    if (this.#length === 0) setImmediate(() => this.#send());
    const tag = this.#calls.length + 1;
    const text = `{"tag":${tag},"timeoutMs":${serverMs},"${field}":${request}}`;
    this.#length += text.length;
    return new Promise((resolve, reject) => {
      const call = { field, text, limit, resolve, reject };
      this.#calls.push(call);
      this.#waitingCount += 1;
      limit.onStop((why) => {
        // After its response, the tag can belong to a call of the next message.
        if (this.#calls[tag - 1] !== call) return;
        this.#remove(tag);
        reject(why);
        if (this.#isSent) this.#endIfDone();
      });
    });
  }

  /** Ends the stream. Calls that still wait get requests of their own, so none of them may have run. */
  close() {
    if (this.isClosed) return;
    this.isClosed = true;
    for (const { resolve } of this.#waiting) resolve(undefined);
    this.#calls = [];
    this.#stream.close(NGHTTP2_CANCEL);
    this.#onFree();
  }

  get #waiting() {
    return this.#calls.filter((call) => call !== undefined);
  }

  /** @param {number} tag */
  #remove(tag) {
    this.#calls[tag - 1] = undefined;
    this.#waitingCount -= 1;
  }

  #send() {
    if (this.isClosed) return;
    const requests = this.#waiting.map(({ text }) => text);
    this.#isSent = true;
    this.#unanswered = requests.length;
    if (requests.length > 0) this.#stream.write(envelope(`{"requests":[${requests.join(",")}]}`));
    else this.#endIfDone();
  }

  /** @param {Buffer} piece */
  #read(piece) {
    if (this.isClosed) return;
    this.#envelopes.add(piece);
    try {
      for (let received; !this.isClosed && (received = this.#envelopes.next()); ) {
        if (received.isEnd) this.#end(received.message.error);
        else for (const response of received.message.responses ?? []) this.#answer(response);
      }
    } catch (cause) {
      this.#fail(new Error("the response is not from a raftmap server", { cause }));
    }
    // A large response is not requested again while more of it arrives.
    if (!this.#envelopes.isEmpty) for (const { limit } of this.#waiting) limit.restart();
    if (this.#isSent) this.#endIfDone();
  }

  /** @param {any} tagged a `TaggedResponse` */
  #answer(tagged) {
    const tag = Number(tagged.tag);
    const call = this.#calls[tag - 1];
    this.#unanswered -= 1;
    this.#hasResponses = true;
    if (!call) return;
    const { failure, [call.field]: response } = tagged;
    if (!failure && !response) throw new Error(`the response to ${call.field} is of another kind`);
    this.#remove(tag);
    call.resolve({ response, failure });
  }

  /** The server ended the stream. @param {any} error */
  #end(error) {
    const { code, isNotApplied } = failureIn(error) ?? {};
    // It could not decode the message. If each call is sent alone, only the one that caused this fails.
    const isUndecodable = code === "INVALID" || code === "TOO_LARGE";
    // It refused the stream and ran nothing, so no write may end with an unknown outcome because of it.
    const isRefused = isNotApplied && !this.#hasResponses;
    if (isUndecodable || isRefused) this.close();
    else this.#fail(new Error(error?.message ?? "the response ended too early"));
  }

  /** @param {unknown} error */
  #fail(error) {
    if (this.#isSent) {
      for (const { reject } of this.#waiting) reject(error);
      this.#calls = [];
    }
    this.close();
  }

  #endIfDone() {
    if (this.isClosed || this.#waitingCount > 0) return;
    if (this.#unanswered > 0) return this.close();
    this.#isSent = false;
    this.#length = 0;
    this.#calls = [];
    this.#onFree();
  }
}

/** The pipelines of one connection. */
class Pipelines {
  #open;
  /**
   * Calls are sent alone until the server has accepted a stream: a proxy may hold back a request until its end, which never comes.
   * @type {"unused" | "asked" | "accepted" | "ended"}
   */
  #state = "unused";
  /** @type {Set<Pipe>} */
  #idle = new Set();
  /** The one that collects the calls of this iteration of the event loop. @type {Pipe | undefined} */
  #filling;

  /** @param {() => Stream} open starts a request to `Map/Pipeline` */
  constructor(open) {
    this.#open = open;
  }

  /**
   * Sends a call with the others of this iteration. Returns nothing if it needs a request of its own.
   * @param {string} method
   * @param {string} request
   * @param {number} serverMs
   * @param {Limit} limit
   */
  call(method, request, serverMs, limit) {
    const field = FIELDS[method];
    if (!field || request.length > REQUEST_LENGTH_MAX) return undefined;
    this.probe();
    if (this.#state !== "accepted") return undefined;
    if (!this.#filling?.hasRoom(request.length)) {
      const [pipe = this.#newPipe(this.#open())] = this.#idle;
      this.#idle.delete(pipe);
      this.#filling = pipe;
    }
    return this.#filling.add(field, request, serverMs, limit);
  }

  /** Lets the streams end, which a connection that is closing waits for. Later calls are sent alone. */
  end() {
    this.#state = "ended";
    for (const pipe of this.#idle) pipe.close();
  }

  /** Whether the server has responded to a request that has not ended. */
  get isAccepted() {
    return this.#state === "accepted";
  }

  /** Finds out whether the server accepts a stream. */
  probe() {
    if (this.#state !== "unused") return;
    const stream = this.#open().on("response", (headers) => {
      if (this.#state === "asked" && headers[":status"] === 200) this.#state = "accepted";
    });
    this.#state = "asked";
    this.#idle.add(this.#newPipe(stream));
  }

  /** @param {Stream} stream */
  #newPipe(stream) {
    const pipe = new Pipe(stream, () => {
      if (pipe.isClosed) this.#idle.delete(pipe);
      else if (this.#state === "ended" || this.#idle.size >= IDLE_STREAMS_MAX) pipe.close();
      else this.#idle.add(pipe);
    });
    return pipe;
  }
}

exports.Pipelines = Pipelines;
