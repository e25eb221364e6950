// The certificates and the token of a client. Those that came from files are read again for each new connection.

"use strict";

const { readdirSync, readFileSync } = require("node:fs");
const { resolve } = require("node:path");
const { unlessFailing } = require("../errors.cjs");
const { readToken, secureContext } = require("./tls.cjs");

/** @typedef {{ context: import("node:tls").SecureContext, token: string }} Security */

/** The files that bytes came from. Programs copy and combine the results of `readCertificates`, so the bytes carry this. @type {WeakMap<object, string>} */
const paths = new WeakMap();

/** @param {string} path @param {string} [folder] where other certificates may be @returns {Uint8Array} */
function readFile(path, folder) {
  try {
    const bytes = readFileSync(path);
    paths.set(bytes, resolve(path));
    return bytes;
  } catch (cause) {
    const names = folder ? namesIn(folder) : [];
    const hint = names.length > 0 ? `; the folder has certificates for: ${names.join(", ")}` : "";
    throw new Error(`cannot read ${path}: ${/** @type {Error} */ (cause).message}${hint}`, { cause });
  }
}

/** The clients that a folder has keys of. @param {string} folder */
function namesIn(folder) {
  const files = unlessFailing(() => readdirSync(folder)) ?? [];
  const keys = files.filter((file) => /^(?!ca\.|node-).+\.key$/.test(file));
  return keys.map((file) => file.slice(0, -".key".length)).sort();
}

/** Decodes UTF-8, without the byte-order mark that some editors write. @param {string | Uint8Array} data */
const textOf = (data) => (typeof data === "string" ? data : new TextDecoder().decode(data));

/** @param {string} path */
const readTokenFile = (path) => readToken(textOf(readFile(path)), `the token in ${path}, read as UTF-8,`);

class Secrets {
  /** The CA, the certificate and the key. */
  #texts;
  #paths;
  #tokenFile;
  /** @type {Security} */
  #security;

  /** Nothing if connections are not to use TLS. @param {import("../client.cjs").Credentials} given */
  static of(given) {
    const { ca, certificate, key, token, tokenFile } = given;
    if (ca !== undefined) return new Secrets(given);
    if (certificate !== undefined || key !== undefined) throw new Error("a certificate requires TLS: give the CA certificate, too");
    if ((token ?? tokenFile) !== undefined) throw new Error("a token requires TLS, or it would be sent unencrypted: give the CA certificate, too");
    return undefined;
  }

  /** @param {import("../client.cjs").Credentials} given */
  constructor({ ca, certificate, key, token, tokenFile }) {
    if (token !== undefined && tokenFile !== undefined) throw new Error("both token and tokenFile are given: leave out one of them");
    this.#texts = [ca, certificate, key].map((pem) => (pem === undefined ? undefined : textOf(pem)));
    this.#paths = [ca, certificate, key].map((pem) => (typeof pem === "object" ? paths.get(pem) : undefined));
    this.#tokenFile = tokenFile === undefined ? undefined : resolve(tokenFile);
    const context = secureContext(this.#texts);
    this.#security = { context, token: tokenFile !== undefined ? readTokenFile(tokenFile) : token === undefined ? "" : readToken(token) };
  }

  /** Reads the files again. Returns the same object as long as they have nothing new that is valid. */
  current() {
    const { context, token } = this.#security;
    const file = this.#tokenFile;
    // Files are replaced one by one, and may not fit together meanwhile.
    const renewed = {
      context: unlessFailing(() => this.#renewedContext()) ?? context,
      token: (file && unlessFailing(() => readTokenFile(file))) || token,
    };
    if (renewed.context !== context || renewed.token !== token) this.#security = renewed;
    return this.#security;
  }

  #renewedContext() {
    const texts = this.#paths.map((path, at) => (path ? textOf(readFileSync(path)) : this.#texts[at]));
    if (texts.every((text, at) => text === this.#texts[at])) return undefined;
    const context = secureContext(texts);
    this.#texts = texts;
    return context;
  }
}

exports.Secrets = Secrets;
exports.readFile = readFile;
