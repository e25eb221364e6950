"""Whether a sorted set of constant size gets slower with use."""

from .commands import Word
from .redis import benchmark, warm_up
from .scale import Figures, Scale
from .stores import Store

SCRIPT = "redis.call('zadd', KEYS[1], ARGV[1], ARGV[2]) return redis.call('zremrangebyrank', KEYS[1], 500, -1)"
#: With 1,000 names for 500 places, half of the changes move a member, however old the set is. With ever new names,
#: nearly all late changes would only remove what they have added.
CHANGE = ("-r", 1000, "eval", SCRIPT, 1, "best", "__rand_int__.__rand_int__", "player:__rand_int__")
#: The cost for a single member would depend on chance: its rank counts the rows after the last one of a higher level.
RANK = ("-r", 1000, "zrevrank", "best", "player:__rand_int__")


def cost_us(store: Store, count: int, *command: Word) -> float:
    """The leader's CPU time for one command."""
    leader = store.leader()
    before = store.servers[leader].cpu_seconds()
    benchmark(store.address(leader), count, "-c", 4, "-P", 10, *command)
    return (store.servers[leader].cpu_seconds() - before) * 1e6 / count


def costs(store: Store, when: str) -> Figures:
    # Few, so that the first figure is that of a young set.
    change = cost_us(store, 2000, *CHANGE)
    return {f"change-{when}": change, f"rank-{when}": cost_us(store, 10_000, *RANK)}


def history(store: Store, scale: Scale) -> Figures:
    warm_up(store, scale)
    cost_us(store, 1000, *CHANGE)
    first = costs(store, "first")
    benchmark(store.address(store.leader()), 1_000_000 // scale.divisor, "-c", 4, "-P", 100, *CHANGE)
    return first | costs(store, "later")
