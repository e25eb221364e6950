// A program in TypeScript: it compiles with the declarations of the installed package.

import {
  absent, type Change, Client, type ClientOptions, type Codec, DecodeError, del, type Entry, get, hasRevision, type Lock, NotApplied,
  outsideTransaction, put, readCertificates, type Scan, type Transaction, type TransactionResult, type TypedMap,
} from "raftmap";

const options: ClientOptions = { ...readCertificates("certs", "app"), timeoutMs: 5000 };
const client = new Client("host1:7000,host2:7000", options);

const revision: bigint = await client.put("a", Uint8Array.of(1), { ttlMs: 1000, signal: AbortSignal.timeout(100) });
const entry: Entry | undefined = await client.get("a", { stale: true, minRevision: revision });
const value: Uint8Array | undefined = entry?.value;
const { previous } = await client.putMany([{ key: "a", value: value ?? "", ttlMs: 1 }], { returnPrevious: true });
const swapped: bigint | undefined = await client.compareAndSwap("a", previous[0]?.revision ?? 0, "b");
const { succeeded, entries } = await client.transact([absent("a"), hasRevision("b", 5)], [put("a", "b", { ttlMs: 5 }), del("c")], [get("a")]);
for await (const { keyText } of client.scan({ prefix: "a", after: "ab" }, { limit: 5 })) keyText.toUpperCase();
const scan: Scan = client.scan("a");
const all: Entry[] = await scan;
const keys: string[] = await client.scan("a").then((found) => found.map(({ keyText }) => keyText));
const leader: string | undefined = (await client.members()).members.find((member) => member.leader)?.clientAddress;

for await (const { reset, changes, revision } of client.watch("a", { after: 5n, keysOnly: true, signal: AbortSignal.timeout(100) })) {
  const gone: Change[] = changes.filter(({ entry, kind }) => !entry && kind === "expired");
  if (reset || gone.length > 0) revision.toString();
}
const lock: Lock = await client.lock("a", { ttlMs: 1000, waitMs: 0 });
await fetch("http://a", { signal: lock.lost });
const done: boolean = lock.isLost || (await lock.transact([put("b", `${lock.token}`)])).succeeded;
{
  await using office = await client.lead("leader", "a:1");
  office.key;
}

try {
  await client.delete("a");
} catch (error) {
  if (error instanceof NotApplied) error.code.startsWith("NO_");
}

// @ts-expect-error: a value is text or bytes
await client.put("a", 5);
// @ts-expect-error: the option is ttlMs
await client.put("a", "b", { ttl: 5 });
// @ts-expect-error: the key may be missing
(await client.get("a")).value;

/** Compiles only if the value has exactly this type: `any` would pass for every other one. */
const is = <Expected>() => <Actual>(value: Actual, ..._: 0 extends 1 & Actual ? [never] : [Actual, Expected] extends [Expected, Actual] ? [] : [never]) => value;

interface User {
  name: string;
  tags?: string[];
}
declare const parseUser: (value: unknown) => User;
const dates: Codec<Date> = { encode: (date) => date.toISOString(), decode: (stored) => new Date(new TextDecoder().decode(stored)) };

const stock = client.typed<number>("stock");
const users = client.typed("users", { keys: "number", parse: parseUser });
is<TypedMap<string, number>>()(stock);
is<TypedMap<number, User>>()(users);
is<TypedMap<bigint, Date>>()(client.typed("logins", { keys: "bigint", codec: dates }));
is<TypedMap<number, string>>()(client.typed<string>("names", { keys: "number" }));
is<unknown>()(await client.typed("anything").get("a"));

const bookings = client.typed("bookings", { keys: ["string", "number"], parse: parseUser });
is<TypedMap<readonly [string, number], User>>()(bookings);
is<TypedMap<readonly [string, bigint], Date>>()(client.typed<Date, ["uuid", "bigint"]>("visits", { keys: ["uuid", "bigint"], codec: dates }));
is<User | undefined>()(await client.typed<User>("bookings", { keys: ["string", "number"] }).get(["hall", 600]));
is<User[]>()(await bookings.values({ prefix: ["hall"], after: ["hall", 600], end: ["lab"] }));
await client.transact((tx) => tx.delete(bookings, ["hall", 600]));
// @ts-expect-error: a part is missing
await bookings.get(["hall"]);
// @ts-expect-error: a part of another type
await bookings.size({ prefix: [600] });

is<number | undefined>()(await stock.get("apples", { stale: true }));
is<number>()(await stock.update("apples", (count = 0) => count + 1));
is<boolean>()(await stock.transact(["apples", "pears"], (counts) => counts.set("pears", counts.get("apples") ?? 0).delete("apples")));
is<void>()(await stock.transact(["apples"], (counts) => counts.clear()));
is<number[]>()(await users.keys({ limit: 5 }));
is<Map<string, number>>()(new Map(await stock.range({ prefix: "a" })));
for await (const entry of users) is<[number, User]>()(entry);
await users.forEach((user, id) => is<[User, number]>()([user, id] as [typeof user, typeof id]));
for await (const { changes } of users.watch({ start: 5 }, { after: 5n })) {
  for (const change of changes) {
    if (change.error instanceof DecodeError) is<Uint8Array>()(change.error.storedKey);
    else if (change.kind === "put") is<User>()(change.value);
  }
}
is<User | undefined>()((await users.mirror()).get(1));
is<(User | undefined)[]>()(await users.getMany([1, 2]));
is<void>()(await stock.setMany(new Map([["apples", 1]]), { ttlMs: 5 }));
is<number>()(await stock.size({ prefix: "a" }) + await users.deleteRange({ end: 5 }, { limit: 5 }));
is<boolean>()(await stock.setIfAbsent("apples", 1, { ttlMs: 5 }));
is<number | undefined>()(await stock.ttlMs("apples"));
is<string[]>()(await stock.keys({ prefix: "a", reverse: true, resume: true }));
is<TransactionResult>()(await client.transact([], []));

const sell = async (tx: Transaction, item: string) => tx.set(stock, item, (await tx.get(stock, item) ?? 0) - 1, { ttlMs: 5 });
is<User | undefined>()(await client.transact(async (tx) => {
  await sell(tx, "apples");
  is<(number | undefined)[]>()(await tx.getMany(stock, ["a"]));
  // @ts-expect-error: a value of another type
  tx.set(stock, "apples", "3");
  // @ts-expect-error: the key may be missing
  tx.set(stock, "apples", await tx.get(stock, "pears"));
  // @ts-expect-error: a key of another type
  tx.delete(users, "1");
  return tx.get(users, 1);
}, { timeoutMs: 5 }));

const slots = client.typed<string, ["string", "number"]>("slots", { keys: ["string", "number"] });
is<number>()(await (await client.lock("job")).transact(async (tx) => {
  is<number[]>()(await tx.keys(users, { end: 5, limit: 1, reverse: true }));
  is<string[]>()(await tx.values(slots, { prefix: ["hall"] }));
  is<[string, number][]>()(await tx.range(stock, { prefix: "a" }, { limit: 1 }));
  for await (const entry of tx.entries(users)) is<[number, User]>()(entry);
  await tx.forEach(stock, (count) => is<number>()(count));
  is<boolean>()(await outsideTransaction(() => stock.has("apples")));
  tx.add(stock, "apples", -1);
  tx.add(client.typed("untyped"), "apples", -1);
  // @ts-expect-error: the values are no numbers
  tx.add(users, 1, 1);
  // @ts-expect-error: a key of another type
  tx.add(stock, 1, 1);
  // @ts-expect-error: a bound of another type
  tx.keys(users, { start: "1" });
  // @ts-expect-error: a transaction cannot resume
  tx.keys(users, { resume: true });
  return await tx.size(slots, { start: ["hall", 5] }) + await tx.deleteRange(stock, { prefix: "a" });
}));

// @ts-expect-error: integer keys have no prefix
users.keys({ prefix: "1" });
// @ts-expect-error: a value of another type
await stock.set("apples", "3");
// @ts-expect-error: a key of another type
await users.get("1");
// @ts-expect-error: the expiry is an option
await stock.set("apples", 3, 60_000);
// @ts-expect-error: the key may be missing
await stock.update("apples", (count) => count + 1);
// @ts-expect-error: the function must return the new value
await stock.update("apples", () => {});
// @ts-expect-error: the function must not be async
await stock.update("apples", async (count = 0) => count + 1);
// @ts-expect-error: the function must not be async
await stock.transact(["apples"], async (counts) => counts.clear());
// @ts-expect-error: the keys are an array
await stock.transact("apples", (counts) => counts.clear());
// @ts-expect-error: integer keys have no prefix
users.range({ prefix: "1" });
// @ts-expect-error: the check is for another type
client.typed<number>("users", { parse: parseUser });
// @ts-expect-error: there are no such keys
client.typed("users", { keys: "integer" });

export { all, done, entries, keys, leader, succeeded, swapped };
