import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { URL } from "node:url";
import { ABSENT, Home } from "../../src/network/home.cjs";

const { cases } = JSON.parse(readFileSync(new URL("../../../../crates/client/tests/affinity.json", import.meta.url), "utf8"));

for (const [title, { given, rounds }] of Object.entries(cases)) {
  test(`the choice of the cluster: ${title}`, () => {
    const home = new Home(given);
    for (const response of rounds.flat()) {
      const [server, name, identity, ...rest] = response.split(" ");
      const seen = { server, mark: { identity: identity.replace("absent", ABSENT), name }, members: [..."abc"] };
      assert.equal(home.judge(seen), rest.at(-1), response);
    }
  });
}
