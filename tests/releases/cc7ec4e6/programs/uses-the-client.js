// Uses what the JavaScript client gained in this release: `require`, maps and mirrors. RAFTMAP_ENDPOINTS and the like are set.

import assert from "node:assert/strict";
import { createRequire } from "node:module";

const { Client } = createRequire(import.meta.url)("raftmap");
const client = Client.fromEnvironment();

const drafts = client.map("drafts");
await drafts.put("config/color", "red");
assert.equal(await client.get("config/color"), undefined);
assert.ok((await client.maps()).includes("drafts"));

const config = await drafts.mirror("config/");
const revision = await drafts.put("config/color", "blue");
while (config.revision < revision) await config.changed();
assert.deepEqual(config.entries().map(({ valueText }) => valueText), ["blue"]);
config.close();

assert.equal((await drafts.clear()).hadKeys, true);
assert.equal((await client.maps()).includes("drafts"), false);
client.close();
console.log("all of it works");
