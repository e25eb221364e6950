// Run by Jest, which has a module system of its own.

const raftmap = require("raftmap");

test("the package loads, and a failed call ends with its error", async () => {
  const client = new raftmap.Client("127.0.0.1:1", { timeoutMs: 50 });
  await expect(client.get("a")).rejects.toBeInstanceOf(raftmap.NotApplied);
  expect(await client.getMany([])).toEqual([]);
  client.close();
});

test("typed maps know the objects of a test, which has classes of its own", async () => {
  const client = new raftmap.Client("127.0.0.1:1", { timeoutMs: 50 });
  const users = client.typed("users");
  for (const value of [{ tags: ["a"] }, structuredClone({ tags: ["a"] })]) {
    await expect(users.set("ann", value, { ttlMs: 5 })).rejects.toBeInstanceOf(raftmap.NotApplied);
  }
  await expect(users.set("ann", new Map())).rejects.toThrow("JSON cannot hold a Map");
  client.close();
});

test("updates and transactions find the built-ins of Node.js 26 in the sandbox", async () => {
  const client = new raftmap.Client("127.0.0.1:1", { timeoutMs: 50 });
  const [users, options] = [client.typed("users"), { signal: new AbortController().signal }];
  await expect(users.update("ann", () => 1, options)).rejects.toBeInstanceOf(raftmap.NotApplied);
  await expect(users.transact(["ann"], () => {})).rejects.toBeInstanceOf(raftmap.NotApplied);
  await expect(client.transact((tx) => tx.set(users, "ann", 1))).rejects.toBeInstanceOf(raftmap.NotApplied);
  expect(await client.transact((tx) => tx.keys(users, { limit: 0 }))).toEqual([]);
  client.close();
});

test("replaced timers do not stop calls", async () => {
  jest.useFakeTimers();
  const client = new raftmap.Client("127.0.0.1:1", { timeoutMs: 50 });
  await expect(client.get("a")).rejects.toBeInstanceOf(raftmap.NotApplied);
  client.close();
  jest.useRealTimers();
});
