// A program that is compiled and run with each module setting: see `projects`.

import { Client, type Entry, NotApplied, RaftmapError, absent, put } from "raftmap";
import { type TestServer, testServer } from "raftmap/testing";

const start: () => Promise<TestServer> = testServer;
const client = new Client("127.0.0.1:1", { timeoutMs: 1 });
const nothing: Promise<(Entry | undefined)[]> = client.getMany([]);
void nothing.then((entries) => {
  client.close();
  const isOne = new NotApplied({ reason: "", code: "", field: "", limit: 0, server: "", attempts: 0, isFinal: true }) instanceof RaftmapError;
  console.log(entries.length, isOne, absent("a").exists, put("a", "b").put?.key, start.name);
});
