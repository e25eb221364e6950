"""The two pictures of the manual."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import matplotlib
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator, NullFormatter, StrMethodFormatter

from .keys import RATES, SIZES
from .results import Results

COLORS = {"raftmap": "#0072b2", "etcd-port": "#009e73", "etcd": "#d55e00", "etcd-3.5": "#e69f00"}


@contextmanager
def chart(file: Path, x: str, y: str) -> Iterator[Axes]:
    """Both axes are logarithmic. The same figures give the same file."""
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "raftmap"}):
        figure = Figure(figsize=(7, 3.6), layout="constrained")
        axes = figure.add_subplot(xscale="log", yscale="log", xlabel=x, ylabel=y)
        axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
        axes.yaxis.set_major_formatter(StrMethodFormatter("{x:,g}"))
        axes.xaxis.set_minor_formatter(NullFormatter())
        axes.minorticks_off()
        axes.grid(color="#e5e5e5")
        axes.spines[["top", "right"]].set_visible(False)
        yield axes
        axes.legend(frameon=False)
        figure.savefig(file, metadata={"Date": None, "Creator": None})


def line(axes: Axes, results: Results, store: str, names: dict[int, str], style: str = "o-") -> None:
    """Only the points that every round has."""
    rounds = max(len(results.values(store, name)) for name in names.values())
    if not rounds:
        return
    points = {
        x: results.median(store, name) or 0 for x, name in names.items() if len(results.values(store, name)) == rounds
    }
    labels = {"raftmap": "raftmap, own API", "etcd-port": "raftmap, etcd port"} | results.setup
    label = labels[store] if style == "o-" else None
    axes.plot(list(points), list(points.values()), style, color=COLORS[store], label=label, markersize=4)


def draw(results: Results, folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    if results.values("etcd", f"put-{SIZES[0]}-bytes"):
        with chart(folder / "sizes.svg", "size of a value", "puts per second, 256 clients") as axes:
            for store in COLORS:
                line(axes, results, store, {size: f"put-{size}-bytes" for size in SIZES})
            axes.set_xticks(SIZES, [f"{size // 1024} KiB" if size >= 1024 else f"{size} B" for size in SIZES])
    if reached := [rate for rate in RATES if results.values("raftmap", f"p99-at-{rate}")]:
        with chart(folder / "latency.svg", "offered puts per second", "ms: 99th percentile, median dotted") as axes:
            for store in COLORS:
                line(axes, results, store, {rate: f"p99-at-{rate}" for rate in RATES})
                line(axes, results, store, {rate: f"p50-at-{rate}" for rate in RATES}, ".:")
            axes.set_xticks(reached, [f"{rate:,}" for rate in reached])
