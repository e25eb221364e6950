// Reads the addresses of servers, as people and servers write them.

"use strict";

const { isIPv6 } = require("node:net");

/** @param {string} text */
function parse(text) {
  const address = text.toLowerCase().replace(/^https?:\/\//, "").replace(/\/$/, "");
  const [, bracketed, name, port] = /^(?:\[(.*)\]|([\w.-]+)):(\d+)$/.exec(address) ?? [];
  if (!port || (bracketed !== undefined && !isIPv6(bracketed)) || !URL.canParse(`http://${address}`)) return undefined;
  return { address, host: bracketed ?? name, port: Number(port) };
}

/** The same address in the one form that is compared. Nothing if it is not an address. @param {string} [text] */
const normalize = (text = "") => parse(text)?.address;

/** @param {string} address a normalized one */
function hostAndPort(address) {
  const { host, port } = /** @type {{ host: string, port: number }} */ (parse(address));
  return { host, port };
}

/**
 * The addresses in lists such as `"host1:7000, host2:7000,"`.
 * @param {string | string[]} lists
 * @param {boolean} isSecure
 */
function readEndpoints(lists, isSecure) {
  const given = [lists].flat().flatMap((list) => list.split(",")).map((text) => text.trim()).filter(Boolean);
  if (given.length === 0) throw new Error("no endpoint given: name at least one server as host:port");
  const addresses = given.map((text) => {
    const address = normalize(text);
    if (!address) throw new Error(`"${text}" is not an endpoint: write host:port, with an IPv6 address in brackets`);
    if (!isSecure && /^https:/i.test(text)) throw new Error(`"${text}" requires TLS, but no CA is given`);
    return address;
  });
  return [...new Set(addresses)];
}

exports.hostAndPort = hostAndPort;
exports.normalize = normalize;
exports.readEndpoints = readEndpoints;
