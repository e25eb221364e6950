from raftmap import Client

client = Client.from_environment()
stock = client.typed("stock", str, int)
stock["apples"] = 3
stock.update("apples", lambda count: count + 1, default=0)  # atomic, and applied once
print(stock["apples"])  # 4

from dataclasses import dataclass


@dataclass
class Cart:
    items: list[str]
    coupon: str | None = None


carts = client.typed("carts", int, Cart)
carts[42] = Cart(["tea"])
print(carts[42])  # Cart(items=['tea'], coupon=None)

def add_milk(cart):
    cart.items.append("milk")
    return cart


print(carts.update(42, add_milk, default=Cart([])).items)  # ['tea', 'milk']

orders = client.typed("orders", int, str)


def place(tx):
    if tx[stock].get("apples", 0) < 1:
        raise LookupError("sold out")  # nothing is written
    tx[stock]["apples"] -= 1
    number = next(tx[orders].keys(reverse=True, limit=1), 0) + 1
    tx[orders][number] = "apples"
    return number


print(client.transact(place), stock["apples"])  # 1 3

words = client.typed("words", str, int)
words.update({"tea": 1, "team": 2, "tear": 3, "toast": 4})
print(list(words.keys(prefix="tea", reverse=True, limit=2)))  # ['tear', 'team']
print(dict(words.range("team", "toast")))  # {'team': 2, 'tear': 3}

from datetime import date

bookings = client.typed("bookings", tuple[str, date, int], str)
day = date(2027, 1, 5)
bookings.update({("hall", day, 600): "ann", ("hall", day, 90): "bob", ("lab", day, 60): "eve"})
print(list(bookings.values(prefix=("hall", day))))  # ['bob', 'ann']

logins = client.typed("logins", str, int)
logins.put("ann", 1, ttl=3600)
logins.update("ann", lambda count: count + 1, default=0)
print(logins.ttl("ann") > 3000)  # True

from raftmap import NotApplied, OutcomeUnknown

try:
    stock.update("pears", lambda count: count + 5, default=0)
except NotApplied as error:
    # You can repeat the call, unless error.is_final.
    print(f"nothing was written: {error}")
except OutcomeUnknown as error:
    # Read before you repeat the call.
    print(f"it may have been written: {error}")

with stock.watch(prefix="pears") as watch:
    for batch in watch:
        for change in batch.changes:
            print(change.kind, change.key, change.value)  # put pears 5
        break  # without this, the loop waits for the next change

with stock.mirror() as mirror:
    print(mirror["apples"], len(mirror))  # 3 2

with client.lock("lock/stock", wait=5) as lock:
    print(lock.transact(lambda tx: tx[stock].pop("pears")))  # 5

from raftmap import absent, has_revision, put

client.put("purse/ann", "50")
ann = client.get("purse/ann")
moved = client.transact(
    [has_revision("purse/ann", ann.revision), absent("purse/bob")],
    [put("purse/ann", "40"), put("purse/bob", "10")],
)
print(moved.succeeded, [entry.value_text for entry in client.scan("purse/")])  # True ['40', '10']

import asyncio

from raftmap import AsyncClient


async def main():
    async with AsyncClient.from_environment() as client:
        visits = client.typed("visits", str, int)
        await asyncio.gather(*(visits.update("home", lambda count: count + 1, default=0) for _ in range(20)))

        async def archive(tx):
            tx[visits]["yesterday"] = await tx[visits].pop("home")

        await client.transact(archive)
        print([item async for item in visits.items()])  # [('yesterday', 20)]


asyncio.run(main())
