"""Uses what the port for Redis clients offered at this release, with redis-py. The argument is HOST:PORT."""

from __future__ import annotations

import sys

from redis import Redis
from redis.exceptions import WatchError

host, port = sys.argv[1].rsplit(":", 1)
redis = Redis(host, int(port), decode_responses=True, socket_timeout=60)

assert redis.set("greeting", "hello", ex=3600)
assert redis.set("greeting", "no", nx=True) is None
assert (redis.get("greeting"), redis.strlen("greeting")) == ("hello", 5)
assert 0 < redis.ttl("greeting") <= 3600
assert redis.mset({"a": "1", "b": "2"})
assert redis.mget("a", "b", "c") == ["1", "2", None]
assert (redis.incr("visits"), redis.incrby("visits", 41), redis.decr("visits")) == (1, 42, 41)
assert redis.hset("cart", mapping={"apples": 3, "pears": 5}) == 2
assert redis.hincrby("cart", "apples", 2) == 5
assert redis.hgetall("cart") == {"apples": "5", "pears": "5"}
assert redis.expire("cart", 60)
assert redis.persist("cart")
assert redis.type("cart") == "hash"
assert set(redis.scan_iter("*", count=2)) == {"greeting", "a", "b", "visits", "cart"}

with redis.pipeline() as pipe:
    pipe.watch("a")
    pipe.multi()
    pipe.set("a", "3")
    pipe.incr("b")
    assert pipe.execute() == [True, 3]
    pipe.watch("a")
    redis.set("a", "4")
    pipe.multi()
    pipe.set("a", "5")
    try:
        pipe.execute()
    except WatchError:
        pass
    else:
        raise AssertionError("a watched key had changed")

compare_and_delete = redis.register_script(
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"
)
assert compare_and_delete(keys=["a"], args=["other"]) == 0
assert compare_and_delete(keys=["a"], args=["4"]) == 1

with redis.lock("lock", timeout=60, blocking_timeout=60):
    assert redis.exists("lock")
with redis.pubsub(ignore_subscribe_messages=True) as heard:
    heard.subscribe("news")
    while not redis.pubsub_numsub("news")[0][1]:
        pass
    redis.publish("news", "hello")
    message = None
    while message is None:
        message = heard.get_message(timeout=60)
    assert message["data"] == "hello"
assert redis.info("server")["redis_mode"]
assert redis.flushdb()
assert redis.dbsize() == 0
print("all of it works")
