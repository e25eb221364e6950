import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { URL } from "node:url";
import { ABSENT, Home } from "../../src/home.cjs";

const { cases } = JSON.parse(readFileSync(new URL("../../../../crates/client/tests/affinity.json", import.meta.url), "utf8"));

for (const [title, { given, rounds, moves }] of Object.entries(cases)) {
  test(`the choice of the cluster: ${title}`, () => {
    const home = new Home(given);
    let successor;
    for (const round of rounds) {
      assert.equal(successor, undefined);
      successor = home.successor(round.map((response) => {
        const [server, name, identity, leader, verdict] = response.split(" ");
        const seen = { server, mark: { identity: identity.replace("absent", ABSENT), name }, hasLeader: leader === "led", members: [..."abc"] };
        assert.equal(home.judge(seen), verdict, response);
        return seen;
      }));
    }
    assert.equal(successor !== undefined, moves);
  });
}
