// Reads the addresses of servers, as people and servers write them.

"use strict";

/** @param {string} text */
function parse(text) {
  const address = text.replace(/^https?:\/\//i, "").replace(/\/$/, "");
  const [, bracketed, zone = "", name, port] = /^(?:\[([^%]*)(%[\w.-]+)?\]|([\w.-]+)):(\d+)$/.exec(address) ?? [];
  const url = port && URL.parse(`http://${withoutZone(address)}`);
  if (!url) return undefined;
  const host = name?.toLowerCase() ?? `${url.hostname.slice(1, -1)}${zone}`;
  return { address: bracketed ? `[${host}]:${port}` : `${host}:${port}`, host, port: Number(port) };
}

/** The zone of an IPv6 address names an interface of this machine, so it is not sent (RFC 6874, section 4). @param {string} address */
const withoutZone = (address) => address.replace(/%[^\]]*/, "");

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
exports.withoutZone = withoutZone;
