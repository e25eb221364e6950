// Reads a response that is a stream of messages.

"use strict";

const { NGHTTP2_CANCEL } = require("node:http2").constants;
const { Failed } = require("../attempts.cjs");
const { parseJson } = require("../json.cjs");
const { Notifier } = require("../waiting.cjs");
const { Envelopes, envelope } = require("./protocol.cjs");

class Responses {
  #stream;
  #refusal;
  #envelopes = new Envelopes();
  #changes = new Notifier();
  #status = 0;
  /** The body of a response with another status than 200. */
  #text = "";
  #hasEnded = false;
  /** @type {unknown} */
  #error;
  /** @type {(() => void) | undefined} */
  #onPiece;

  /**
   * @param {import("node:http2").ClientHttp2Stream} stream
   * @param {boolean} isPaced Whether the server sends only what was requested. Otherwise, only flow control keeps it from sending more.
   * @param {(error: any, otherwise: string) => Failed} refusal makes a failure of an error of Connect
   */
  constructor(stream, isPaced, refusal) {
    this.#stream = stream;
    this.#refusal = refusal;
    const end = (/** @type {unknown} */ error) => {
      this.#hasEnded = true;
      this.#error ??= error;
      this.#changes.notify();
    };
    stream.on("response", (headers) => (this.#status = headers[":status"] ?? 0)).on("error", end).on("end", end).on("close", end);
    stream.on("data", (piece) => {
      if (this.#status === 200) this.#envelopes.add(/** @type {Buffer} */ (piece));
      else this.#text += piece;
      if (!isPaced) stream.pause();
      this.#onPiece?.();
      this.#changes.notify();
    });
  }

  /** Sends a further request. If the stream has ended, `next` says why. @param {string} message */
  send(message) {
    if (this.#stream.writable && !this.#stream.closed) this.#stream.write(envelope(message));
  }

  /** The next message. @param {() => void} [onPiece] called when a part of it arrives @returns {Promise<any>} */
  async next(onPiece) {
    this.#onPiece = onPiece;
    for (;;) {
      const received = this.#envelopes.next();
      if (received && !received.isEnd) return received.message;
      if (received?.message.error) throw this.#refusal(received.message.error, "the response is not from a raftmap server");
      if (received || this.#hasEnded) throw this.#whyEnded();
      this.#stream.resume();
      await this.#changes.next();
    }
  }

  close() {
    this.#stream.close(NGHTTP2_CANCEL);
    this.#stream.destroy();
  }

  #whyEnded() {
    if (this.#status !== 0 && this.#status !== 200) return this.#refusal(parseJson(this.#text), `the response has HTTP status ${this.#status}`);
    return this.#error ?? new Failed("the response ended too early");
  }
}

exports.Responses = Responses;
