import assert from "node:assert/strict";
import { test } from "node:test";
import { Failed } from "../../src/attempts.cjs";
import { Servers } from "../../src/network/servers.cjs";

/** A response to `Members`, in which the leader has a star. */
const members = (term, membershipIndex, addresses) => ({
  term: `${term}`,
  membershipIndex: `${membershipIndex}`,
  members: addresses.map((address, at) => ({ id: `${at + 1}`, clientAddress: address.replace("*", ""), leader: address.endsWith("*") })),
});

const connected = (given, response, open, options) => {
  const servers = new Servers(given, options);
  if (response) servers.adopt(response);
  for (const address of open) servers.connected(address);
  return servers;
};
const leader = { isAnyRight: false, now: 0 };
const any = { isAnyRight: true, now: 0 };
const down = new Failed("connect ECONNREFUSED");
const wrongCa = new Failed("wrong CA", { next: "end" });

test("the leader is asked, or the servers round robin", () => {
  const servers = connected(["a:1"], members(1, 1, ["a:1", "b:1*"]), ["a:1", "b:1"]);
  assert.deepEqual([servers.pick(leader), servers.pick(leader)], ["b:1", "b:1"]);
  assert.deepEqual([servers.pick(any), servers.pick(any), servers.pick(any)], ["a:1", "b:1", "a:1"]);
});

test("a leader that is not connected is not waited for", () => {
  const servers = connected(["a:1"], members(1, 1, ["a:1", "b:1*"]), ["a:1"]);
  assert.equal(servers.pick(leader), "a:1");
  assert.equal(new Servers(["a:1"]).pick(leader), undefined);
});

test("newer members and the leader of the latest term count", () => {
  const servers = connected(["a:1"], members(5, 20, ["b:1*", "c:1"]), ["a:1", "b:1", "c:1"]);
  servers.adopt(members(4, 10, ["a:1*", "old:1"]));
  assert.deepEqual([servers.pick(leader), servers.toConnect(0)], ["b:1", []], "older information");
  servers.adopt(members(5, 20, ["b:1", "c:1"]));
  assert.equal(servers.pick(leader), "b:1", "from before the election of this term");
  servers.adopt(members(6, 20, ["b:1", "c:1*"]));
  assert.equal(servers.pick(leader), "c:1");
});

test("given addresses remain in use until a member's own address is connected", () => {
  const servers = connected(["a:1"], members(1, 1, ["10.0.0.1:1*", ""]), ["a:1"]);
  assert.deepEqual(servers.toConnect(0), ["10.0.0.1:1"]);
  servers.disconnected("a:1");
  assert.deepEqual(servers.toConnect(0), ["10.0.0.1:1", "a:1"]);
  servers.connected("10.0.0.1:1");
  assert.deepEqual(servers.toConnect(0), []);
});

test("a server that does not know an address does not remove it", () => {
  const servers = connected(["a:1"], members(1, 1, ["a:1", "b:1"]), []);
  servers.adopt(members(1, 1, ["a:1", ""]));
  assert.deepEqual(servers.toConnect(0), ["a:1", "b:1"]);
  servers.adopt(members(1, 2, ["a:1"]));
  assert.deepEqual(servers.toConnect(0), ["a:1"]);
});

test("without discovery, only the given servers are used", () => {
  const servers = connected(["a:1", "b:1"], members(1, 1, ["c:1", "b:1*"]), ["a:1", "b:1"], { discover: false });
  assert.deepEqual([servers.pick(leader), servers.toConnect(0)], ["b:1", []]);
});

test("a server that failed is asked last for a while", () => {
  const servers = connected(["a:1"], members(1, 1, ["a:1*", "b:1"]), ["a:1", "b:1"]);
  servers.avoid("a:1", 0);
  servers.adopt(members(1, 1, ["a:1*", "b:1"]));
  assert.deepEqual([servers.pick(leader), servers.pick(leader)], ["b:1", "b:1"]);
  assert.equal(servers.pick({ isAnyRight: false, now: 1000 }), "a:1");
  servers.disconnected("b:1");
  assert.equal(servers.pick(leader), "a:1", "nobody else is there");
});

test("pauses before connecting grow, and are short while no server is connected", () => {
  const servers = connected(["a:1", "b:1"], undefined, ["b:1"]);
  for (let failures = 0; failures < 10; failures += 1) servers.notConnected("a:1", down, 0);
  assert.deepEqual([servers.toConnect(4999), servers.toConnect(5000)], [[], ["a:1"]]);
  servers.disconnected("b:1");
  assert.deepEqual([servers.toConnect(999), servers.toConnect(1000)], [["b:1"], ["a:1", "b:1"]]);
  servers.connecting("b:1");
  servers.toRefresh(900);
  assert.equal(servers.restMs(900), 100);
  servers.notConnected("b:1", new Failed("full", { retryAfterMs: 3000 }), 0);
  assert.deepEqual(servers.toConnect(2999), ["a:1"]);
});

test("the members are asked for often after a failure, and rarely once the leader is connected", () => {
  const servers = connected(["a:1"], members(1, 1, ["a:1*", "b:1"]), ["a:1", "b:1"]);
  assert.deepEqual(servers.toRefresh(0), ["a:1", "b:1"]);
  assert.deepEqual([servers.toRefresh(29_999), servers.toRefresh(30_000)], [[], ["a:1", "b:1"]]);
  servers.disconnected("a:1");
  const asked = [0, 99, 100, 299, 300, 699, 700].filter((ms) => servers.toRefresh(30_000 + ms).length > 0);
  assert.deepEqual(asked, [100, 300, 700]);
});

test("a call ends at once only if all servers refused since it started", () => {
  const servers = new Servers(["a:1", "b:1"]);
  servers.notConnected("a:1", wrongCa, 5);
  assert.equal(servers.whyNone(0).facts.next, "stop");
  servers.notConnected("b:1", down, 5);
  assert.equal(servers.whyNone(0).facts.next, "stop");
  servers.notConnected("b:1", wrongCa, 5);
  assert.equal(servers.whyNone(0).facts.next, "end");
  assert.equal(servers.whyNone(6).facts.next, "stop", "that was before");
  assert.equal(servers.whyNone(0).message, "no server can be reached: a:1: wrong CA; b:1: wrong CA");
});
