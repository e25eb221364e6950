// Reads the settings of a client from files and from the variables that the command `raftmap` uses.

"use strict";

const { join } = require("node:path");
const { kindOf, refuseMore } = require("./arguments.cjs");
const { readFile } = require("./network/credentials.cjs");
const { readToken } = require("./network/tls.cjs");

/**
 * Reads `ca.pem`, `NAME.pem` and `NAME.key` from a folder that `raftmap certs` has written. A client that gets these reads the files again
 * for each new connection.
 * @param {string} folder
 * @param {string} [name] The name of the client certificate: `client` by default.
 * @returns {{ ca: Uint8Array, certificate: Uint8Array, key: Uint8Array }}
 */
function readCertificates(folder, name = "client") {
  refuseMore("readCertificates(folder, name)", arguments, 2);
  if (typeof name !== "string") throw new TypeError(`the name of a certificate must be a string, not ${kindOf(name)}`);
  const read = (/** @type {string} */ file) => readFile(join(folder, file), folder);
  return { ca: read("ca.pem"), certificate: read(`${name}.pem`), key: read(`${name}.key`) };
}

/** @param {string} name @param {string} text */
function readBoolean(name, text) {
  if (/^(y|yes|t|true|on|1)$/i.test(text)) return true;
  if (/^(n|no|f|false|off|0)$/i.test(text)) return false;
  throw new Error(`${name} must be true or false, not "${text}"`);
}

/**
 * The endpoints and the options of a client.
 * @param {Record<string, string | undefined>} variables
 * @returns {{ endpoints: string, options: import("./client.cjs").ClientOptions }}
 */
function readVariables(variables) {
  const {
    RAFTMAP_ENDPOINTS: endpoints = "", RAFTMAP_CERTS: folder, RAFTMAP_AS: name, RAFTMAP_CA: ca, RAFTMAP_CERT: certificate,
    RAFTMAP_KEY: key, RAFTMAP_TOKEN: tokenText, RAFTMAP_TOKEN_FILE: tokenFile, RAFTMAP_INSECURE: insecure = "false",
    RAFTMAP_TIMEOUT_MS: timeout = "10000", RAFTMAP_MAP: map,
  } = variables;
  for (const variable of ["CERTS", "CA", "CERT", "KEY", "TOKEN_FILE"].map((part) => `RAFTMAP_${part}`)) {
    if (variables[variable] === "") throw new Error(`${variable} is empty: set it to a path, or unset it`);
  }
  if (!/^\d+$/.test(timeout)) throw new Error(`RAFTMAP_TIMEOUT_MS must be a whole number, not "${timeout}"`);
  if (!endpoints.trim()) throw new Error("no servers given: set RAFTMAP_ENDPOINTS to host1:port,host2:port,...");

  const hasToken = (tokenFile ?? tokenText) !== undefined;
  const token = tokenFile !== undefined ? { tokenFile } : tokenText !== undefined && { token: readToken(tokenText) };
  const settings = { endpoints, options: { timeoutMs: Number(timeout), ...token, ...(map ? { map } : {}) } };
  if (readBoolean("RAFTMAP_INSECURE", insecure)) return settings;

  if (!ca && !folder) {
    throw new Error(
      "no certificates given: set RAFTMAP_CERTS and RAFTMAP_AS, or RAFTMAP_CA, RAFTMAP_CERT and RAFTMAP_KEY; for servers started with " +
      "--insecure, set RAFTMAP_INSECURE=true",
    );
  }
  if (hasToken && name !== undefined) {
    throw new Error("both a token and a certificate (RAFTMAP_AS) are given: unset one of them");
  }
  if (!certificate !== !key) throw new Error("RAFTMAP_CERT and RAFTMAP_KEY belong together: set both");
  const inFolder = (/** @type {string} */ file) => readFile(join(folder ?? "", file), folder);
  const identity = certificate && key
    ? { certificate: readFile(certificate), key: readFile(key) }
    : folder && !hasToken && { certificate: inFolder(`${name ?? "client"}.pem`), key: inFolder(`${name ?? "client"}.key`) };
  return { ...settings, options: { ...settings.options, ca: ca ? readFile(ca) : inFolder("ca.pem"), ...identity } };
}

exports.readCertificates = readCertificates;
exports.readVariables = readVariables;
