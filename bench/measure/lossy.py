"""Large values between distant servers whose link loses packets."""

from .commands import Failure
from .network import Link
from .scale import Figures, Scale
from .stores import Store

LINK = Link(ping_ms=40, loss_per_mille=5)


def large_values(store: Store, scale: Scale) -> Figures:
    one_client = ("--clients", 1, "--keys", 1, "--warm-up-seconds", 0)
    small_ms = store.bench(*one_client, "--seconds", 1)["puts"]["p50_us"] / 1000
    if small_ms < LINK.ping_ms:
        raise Failure(f"a small put took {small_ms:.1f} ms, so the link has no delay")
    term = store.term()
    report = store.bench(*one_client, "--value-bytes", 1_000_000, "--seconds", 8 * scale.seconds, may_fail=True)
    if not (puts := report["puts"]):
        raise Failure(f"no large put succeeded or failed within {report['seconds']:.0f} s")
    # An election may still be going on.
    store.start()
    figures = {
        "lossy-small": small_ms,
        "lossy-succeeded": puts["count"],
        "lossy-failed": puts["failed"],
        "lossy-elections": store.term() - term,
    }
    if puts["count"]:
        figures |= {"lossy-p50": puts["p50_us"] / 1e6, "lossy-max": puts["max_us"] / 1e6}
    return figures
