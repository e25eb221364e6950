"""Uses what the Redis port gained in this release, with redis-py. The argument is HOST:PORT."""

from __future__ import annotations

import sys

from redis import Redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

host, port = sys.argv[1].rsplit(":", 1)
redis = Redis(host, int(port), db=3, decode_responses=True, socket_timeout=60)

assert redis.sadd("even", *range(0, 1000, 2)) == 500
assert redis.sadd("small", 1, 2, 3, 4) == 4
assert redis.sinter("even", "small") == {"2", "4"}
assert redis.zadd("scores", {f"player-{number}": number for number in range(1000)}) == 1000
assert redis.zincrby("scores", 2000, "player-7") == 2007
assert redis.zrevrank("scores", "player-7") == 0
assert redis.zrangebyscore("scores", 6, 8, withscores=True) == [("player-6", 6), ("player-8", 8)]
assert redis.hset("large", mapping=dict.fromkeys(range(1000), "x")) == 1000
assert len(dict(redis.hscan_iter("large"))) == 1000
assert redis.eval("return cjson.encode(cmsgpack.unpack(cmsgpack.pack({1, 2})))", 0) == "[1,2]"

sentinel = Sentinel([(host, int(port))], socket_timeout=60)
assert sentinel.master_for("mymaster").set("by-sentinel", 1)
cluster = RedisCluster(host, int(port), decode_responses=True, socket_timeout=60)
assert cluster.get("by-sentinel") == "1"
assert redis.get("by-sentinel") is None
print("all of it works")
