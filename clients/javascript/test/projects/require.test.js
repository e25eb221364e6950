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

test("replaced timers do not stop calls", async () => {
  jest.useFakeTimers();
  const client = new raftmap.Client("127.0.0.1:1", { timeoutMs: 50 });
  await expect(client.get("a")).rejects.toBeInstanceOf(raftmap.NotApplied);
  client.close();
  jest.useRealTimers();
});
