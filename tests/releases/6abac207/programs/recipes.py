import time

from raftmap import Client

client = Client.from_environment()
hits = client.typed("hits", str, int)


def is_allowed(user, now, limit=100):
    key = f"{user}/{int(now // 60)}"
    return hits.update(key, lambda count: count + 1, default=0, ttl=120) <= limit


now = time.time()
print([is_allowed("ann", now, limit=2) for _ in range(3)])  # [True, True, False]

balances, payments = client.typed("balances", str, int), client.typed("payments", str, int)


def deposit(request_id, user, amount):
    def once(tx):
        if request_id not in tx[payments]:
            tx[balances][user] = tx[balances].get(user, 0) + amount
            tx[payments].put(request_id, tx[balances][user], ttl=24 * 3600)
        return tx[payments][request_id]

    return client.transact(once)


print(deposit("r1", "ann", 50), deposit("r1", "ann", 50), balances["ann"])  # 50 50 50

stock, orders = client.typed("stock", str, int), client.typed("orders", int, str)
stock["tea"] = 1


def order(number, item):
    def place(tx):
        if tx[stock].get(item, 0) < 1:
            return False
        tx[stock][item] -= 1
        tx[orders][number] = item
        return True

    return client.transact(place)


print(order(1, "tea"), order(2, "tea"), dict(orders.range()))  # True False {1: 'tea'}

emails, owners = client.typed("emails", int, str), client.typed("owners", str, int)


def set_email(user, email):
    def change(tx):
        if tx[owners].setdefault(email, user) != user:
            return False
        if (old := tx[emails].get(user, email)) != email:
            del tx[owners][old]
        tx[emails][user] = email
        return True

    return client.transact(change)


print(set_email(1, "a@example.org"), set_email(2, "a@example.org"))  # True False
print(set_email(1, "b@example.org"), set_email(2, "a@example.org"))  # True True

cities, by_city = client.typed("cities", int, str), client.typed("by-city", tuple[str, int], bool)


def set_city(user, city):
    def change(tx):
        if user in tx[cities]:
            del tx[by_city][tx[cities][user], user]
        tx[cities][user], tx[by_city][city, user] = city, True

    client.transact(change)


for user, city in [(1, "Oslo"), (2, "Rome"), (3, "Rome"), (2, "Oslo")]:
    set_city(user, city)
print([user for _, user in by_city.keys(prefix=("Oslo",))])  # [1, 2]

bookings = client.typed("bookings", tuple[str, int], int)


def book(room, begins, ends):
    def place(tx):
        last = tx[bookings].values(prefix=(room,), end=(room, ends), reverse=True, limit=1)
        if any(until > begins for until in last):
            return False
        tx[bookings][room, begins] = ends
        return True

    return client.transact(place)


print(book("hall", 600, 720), book("hall", 660, 780), book("hall", 720, 780))  # True False True

posts = client.typed("posts", int, str)
posts.update({1: "tea", 2: "milk", 5: "jam"})


def page(after=None, size=2):
    items = list(posts.items(after=after, limit=size + 1))
    return items[:size], items[size - 1][0] if len(items) > size else None


print(page())  # ([(1, 'tea'), (2, 'milk')], 2)
print(page(after=2))  # ([(5, 'jam')], None)

users = client.typed("users", str, dict)
users.update({"ann": {"name": "Ann Lee"}, "bob": {"names": ["Bob"]}})


def split_name(found):
    for user in found.values():
        if "name" in user:
            user["names"] = user.pop("name").split()


for key in users.keys(resume=True):
    users.transact([key], split_name)
print(dict(users.range()))  # {'ann': {'names': ['Ann', 'Lee']}, 'bob': {'names': ['Bob']}}
