from raftmap import Client

client = Client.from_environment()
stock = client.typed("stock", str, int)
stock["tea"] = 3
print(stock["tea"], stock.get("jam"))  # 3 None

bookings = client.typed("bookings", tuple[str, int], str)
bookings.update({("hall", 600): "ann", ("hall", 90): "bob", ("halls", 60): "eve"})
print(list(bookings.values(prefix=("hall",))))  # ['bob', 'ann']

print(stock.update("tea", lambda count: count + 1, default=0))  # 4

wishes, orders = client.typed("wishes", str, str), client.typed("orders", int, str)
wishes["ann"] = "tea"


def place(tx):
    item = tx[wishes]["ann"]
    tx[stock][item] -= 1
    tx[orders][1] = item


client.transact(place)
print(stock["tea"], orders[1])  # 3 tea

client.transact(lambda tx: tx[stock].add("jam", 10))
print(stock["jam"])  # 10

stock.put("milk", 1, ttl=3600)
stock.update("milk", lambda count: count + 1)
print(stock.ttl("milk") > 3000)  # True
stock["milk"] = 5
print(stock.ttl("milk"))  # None

print(list(stock.items(start="milk", resume=True)))  # [('milk', 5), ('tea', 3)]

with stock.mirror() as mirror:
    print(mirror["tea"])  # 3

with client.lock("lock/stock") as lock:
    lock.transact(lambda tx: tx[stock].add("tea", 1))
print(stock["tea"])  # 4
