"""Servers that are far from each other. The clients are near the leader."""

from .commands import TOOL, run
from .redis import LOADS, benchmark, warm_up
from .scale import Figures, Scale
from .stores import Store

#: Round trips between availability zones, and between continents.
ZONES_MS, CONTINENTS_MS = 2.4, 100


def round_trip_ms(store: Store) -> float:
    """What an idle relay really takes."""
    return float(run(TOOL, "ping", f"{store.delay_ms}ms"))


def jobs(store: Store, scale: Scale) -> Figures:
    figures = {"zones-ms": round_trip_ms(store)}
    warm_up(store, scale)
    for name in ("own-key", "bullmq", "sidekiq", "asynq"):
        figures[f"distant-{name}"] = LOADS[name](store.address(store.leader()), 4000 // scale.divisor)
    return figures


def round_trips(store: Store, scale: Scale) -> Figures:
    one_ms = round_trip_ms(store)
    gets = store.bench("--mix", "get", "--clients", 64, "--keys", 100, *scale.first())["gets"]
    pushes = benchmark(store.address(store.leader()), 80 * scale.seconds, "-c", 8, "lpush", "busy", "item")
    return {
        "continents-ms": one_ms,
        "lpush-round-trips": pushes["p50_latency_ms"] / one_ms,
        "get-round-trips": gets["p50_us"] / 1000 / one_ms,
    }
