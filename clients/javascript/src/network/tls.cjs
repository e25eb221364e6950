// Prepares certificates and tokens for connections, and says what is wrong with them.

"use strict";

const { createPrivateKey, X509Certificate } = require("node:crypto");
const { createSecureContext } = require("node:tls");

/** @param {(string | undefined)[]} pems the CA, and the client's certificate and key if it has any */
function secureContext([ca = "", certificate, key]) {
  if ((certificate === undefined) !== (key === undefined)) throw new Error("a client certificate and its key belong together: give both");
  const identity = certificate !== undefined && key !== undefined ? readIdentity(certificate, key) : {};
  return createSecureContext({ ca: readCertificates(ca, "CA certificate"), ...identity, minVersion: "TLSv1.3" });
}

/** @param {string} text @param {string} [what] for the error */
function readToken(text, what = "the token") {
  // In a file that `raftmap token` wrote, its hash follows on a line of its own.
  const [token] = text.trim().split(/\s*\n/);
  // The message leaves out the text, which may be a secret.
  if (!/^raftmap~[^~\s]+~[\w-]+$/.test(token)) {
    throw new Error(`${what} does not have the form raftmap~NAME~SECRET, as \`raftmap token\` prints it`);
  }
  return token;
}

/**
 * @param {string} certificate
 * @param {string} key
 */
function readIdentity(certificate, key) {
  const cert = readCertificates(certificate, "client certificate");
  if (!new X509Certificate(cert[0]).checkPrivateKey(readKey(key))) {
    throw new Error("the private key does not belong to the client certificate");
  }
  return { cert: cert.join("\n"), key };
}

/**
 * The certificates in a file, one by one: OpenSSL overlooks those that do not begin on a line of their own.
 * @param {string} pem
 * @param {string} what
 */
function readCertificates(pem, what) {
  const certificates = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g);
  if (!certificates) throw new Error(`the ${what} is not a certificate in PEM`);
  try {
    for (const certificate of certificates) new X509Certificate(certificate);
  } catch (cause) {
    throw new Error(`the ${what} is damaged`, { cause });
  }
  return certificates;
}

/** @param {string} pem */
function readKey(pem) {
  try {
    return createPrivateKey(pem);
  } catch (cause) {
    const isEncrypted = pem.includes("ENCRYPTED");
    const why = isEncrypted ? "is encrypted: decrypt it first, with `openssl pkey`" : "is not a private key in PEM";
    throw new Error(`the client's key ${why}`, { cause });
  }
}

exports.readToken = readToken;
exports.secureContext = secureContext;
