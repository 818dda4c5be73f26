"""The tables and the plot of `perf/run tail`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from kit import pages

from . import plots
from .report import judged, number, spread
from .tail_situations import SITUATIONS

HIGHWATER, BASELINE, KAFKA = "Highwater", "baseline", "Kafka, not synced"
# The situation of the two sides that are no brokers.
RAW, RAW_WRITE, RAW_SERVER = "raw", "synced write", "durable-server"
QUANTILES = {"p50": "p50_us", "p99": "p99_us", "p99.9": "p99_9_us"}
COLOURS = {HIGHWATER: "#0072B2", BASELINE: "#999999", KAFKA: "#E69F00"}
# Upper limits, by the number of nodes.
OVER_KAFKA, OVER_RAW, OVER_QUIET = {1: 0.33}, {3: 3.0}, {1: 1.5, 3: 2.0}
# An entry of `/v1/slow-requests`.
SlowRequest = dict[str, Any]


@dataclass(frozen=True)
class Window:
    # By the values of `QUANTILES`.
    latency: dict[str, float]
    # The rate of the situation's meter.
    beside: float | None = None
    slowest: SlowRequest | None = None


class Layout(NamedTuple):
    volume: str
    nodes: int

    def __str__(self) -> str:
        return f"{self.volume}, {self.nodes} node{'s' if self.nodes > 1 else ''}"


# One window per round, by situation and side.
Rounds = dict[tuple[str, str], list[Window]]


def micros(windows: Sequence[Window], quantile: str) -> list[float]:
    return [it.latency[QUANTILES[quantile]] for it in windows]


def explained(request: SlowRequest) -> str:
    stages = {"unread_ns": request["unread_ns"], **(request["stages"] or {})}
    parts = [f"{name.removesuffix('_ns')} {ns / 1e6:.1f} ms"
             for name, ns in stages.items() if ns >= 100_000]
    if turn := request["longest_turn"]:
        parts.append(f"a turn of {turn['took_ns'] / 1e6:.1f} ms ({turn['work']})")
    return ", ".join([*parts, f"{request['write_bytes_ahead'] / 1e6:.1f} MB pending"])


def ratios(rounds: Rounds, nodes: int) -> Iterator[tuple[str, float, float | None]]:
    """The name, value and target of each ratio whose two sides were measured."""
    def over(situation: str, other: tuple[str, str], quantile: str) -> float:
        ours, theirs = (micros(rounds[it], quantile) for it in ((situation, HIGHWATER), other))
        return median(above / below for above, below in zip(ours, theirs, strict=True))

    measured = [situation for situation, side in rounds if side == HIGHWATER]
    for name in measured:
        if (name, KAFKA) in rounds:
            ratio = over(name, (name, KAFKA), "p99")
            yield f"p99 over Kafka's, {name}", ratio, OVER_KAFKA.get(nodes)
    for name in measured:
        if SITUATIONS[name].is_topic_new:
            ratio = over(name, (RAW, RAW_WRITE), "p99")
            yield f"p99 over a raw synced write's, {name}", ratio, OVER_RAW.get(nodes)
    if {"bulk", "quiet"} <= set(measured):
        ratio = over("bulk", ("quiet", HIGHWATER), "p50")
        yield "p50 beside bulk, over quiet", ratio, OVER_QUIET[nodes]


def targets_table(results: dict[Layout, Rounds]) -> str:
    rows = [
        [str(layout), name, judged(value, not target or value <= target),
         f"≤ {target:g}" if target else ""]
        for layout, rounds in results.items()
        for name, value, target in ratios(rounds, layout.nodes)
    ]
    return pages.table(["layout", "ratio", "value", "target"], rows) if rows else ""


def latency_table(layout: Layout, rounds: Rounds) -> str:
    rows = []
    for (situation, side), windows in rounds.items():
        rates = [it.beside for it in windows if it.beside is not None]
        work = f"{number(median(rates))} {SITUATIONS[situation].unit}" if rates else ""
        rows.append([situation, side, *(spread(micros(windows, it)) for it in QUANTILES), work])
    head = [str(layout), "side", *(f"{it}, µs" for it in QUANTILES), "other work"]
    return pages.table(head, rows)


def typical_slow_request(windows: Sequence[Window]) -> str:
    """The broker's account of its slowest request, in the round nearest to the median p99.

    A core keeps few requests, so slower ones of the warm-up can displace all those of a round.
    """
    middle_us = median(micros(windows, "p99"))
    nearest_first = sorted(windows, key=lambda it: abs(it.latency["p99_us"] - middle_us))
    request = next(filter(None, (it.slowest for it in nearest_first)), None)
    return explained(request) if request else "none: other requests were slower in every round"


def slow_requests_table(results: dict[Layout, Rounds]) -> str:
    rows = (
        [str(layout), situation, typical_slow_request(windows)]
        for layout, rounds in results.items()
        for (situation, side), windows in rounds.items() if side == HIGHWATER
    )
    return pages.table(["layout", "situation", "slowest request of a typical round"], rows)


def plot(results: dict[Layout, Rounds], path: Path) -> None:
    """One panel per layout, and in it one line from p50 to p99.9 per situation and broker."""
    columns = len({it.nodes for it in results})
    rows = len(results) // columns
    figure, axes = plots.subplots(rows, columns, figsize=(3 + 4 * columns, 1 + 3.5 * rows),
                                  sharex=True, sharey=True, squeeze=False)

    legend = {}
    for axis, (layout, rounds) in zip(axes.flat, results.items(), strict=True):
        names = [situation for situation, side in rounds if side == HIGHWATER]
        for place, (side, colour) in enumerate(COLOURS.items(), -1):
            for row, name in enumerate(names):
                if windows := rounds.get((name, side)):
                    ms = [median(micros(windows, it)) / 1000 for it in QUANTILES]
                    legend[side], = axis.plot(ms, [row + place / 6] * len(ms), "o-", color=colour)

        raw_ms = median(micros(rounds[RAW, RAW_WRITE], "p99")) / 1000
        legend["p99 of a raw synced write"] = axis.axvline(raw_ms, color="#333333", linestyle=":")
        axis.set(title=str(layout), xscale="log", ylim=(len(names) - 0.5, -0.5))
        axis.set_yticks(range(len(names)), names)
        axis.xaxis.set_major_formatter("{x:g}")
        axis.grid(True, axis="x", alpha=0.3)

    figure.supxlabel("p50, p99 and p99.9 of a produce, in ms")
    figure.legend(legend.values(), legend.keys(), loc="outside upper center", ncols=len(legend))
    plots.save(figure, path)
