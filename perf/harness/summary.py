"""Derives the short tables of docs/performance.md and the README from the full measurements."""

from pathlib import Path

from kit import pages
from kit.binary import ROOT

from . import plots
from .page_commands import PAGE
from .report import number
from .tail_report import COLOURS, HIGHWATER, KAFKA, QUANTILES, RAW

SITUATIONS = {
    "quiet": "alone", "new-cluster": "on a new cluster", "new-topic": "on a new topic",
    "bulk": "beside bulk producers", "cold-reads": "beside readers of old records",
    "compaction": "beside compaction", "uploads": "beside uploads to a bucket",
    "admin": "beside a polling administrator",
}
PRODUCERS = {"java": "Java", "java-zstd": "Java with zstd", "librdkafka": "librdkafka"}
BROKERS = (HIGHWATER, KAFKA, "Kafka, synced")
READERS = ("one consumer that is behind", "four consumers that are behind", "cold history")
FAILURES = {"killed": "is killed", "paused": "hangs", "cut off": "loses its links to other nodes"}
LIBRARIES = (
    "async API", "polling client", "librdkafka", "librdkafka with short timeouts", "Java",
    "Java with short timeouts",
)
# A part, how its row begins, the row's name in the summary, and the peer.
CLIENTS = (
    ("polling", "server that", "polling client: round trip without a disk, µs", "librdkafka"),
    ("polling", "synced, one in flight, p50", "polling client: synced p50, µs", "Aeron Archive"),
    ("polling", "synced, one in flight, p99", "polling client: synced p99, µs", "Aeron Archive"),
    ("polling", "synced, rate", "polling client: records/s with p99 < 5 ms", "Aeron Archive"),
    ("client", "async_single_cpu", "async API: CPU per single record, µs", "rdkafka"),
    ("client", "async_bursts_cpu", "async API: CPU per record in bursts, µs", "rdkafka"),
    ("client", "async_consume_cpu", "async API: CPU per consumed record, µs", "rdkafka"),
    ("pipes", "consume", "`consume --json`: records per CPU second", "`kcat -J`"),
)


def rows_after(part: str, text: str) -> list[list[str]]:
    """The rows of the part's first table from that text on."""
    section = pages.section(PAGE, part)
    return pages.rows(section[section.index(text):])


def row_of(part: str, name: str) -> list[str]:
    return next(row for row in rows_after(part, "| measured") if row[0].startswith(name))


def median_in(cell: str) -> float:
    return float(cell.split(maxsplit=1)[0].replace(",", ""))


def latency(part: str, layout: str, sides: list[str]) -> str:
    rows: dict[str, list[str]] = {}
    for situation, _, *cells, _ in rows_after(part, f"| {layout} | side"):
        if situation != RAW:
            row = rows.setdefault(situation, [SITUATIONS[situation]])
            row += (number(median_in(it) / 1000) for it in cells)
    head = ["ms", *(f"{side} {quantile}" for side in sides for quantile in QUANTILES)]
    return pages.table(head, rows.values())


def replayed(title: str) -> dict[str, list[float]]:
    """By producer, the median of each broker."""
    rows = rows_after("replay", title)
    return {PRODUCERS[client]: list(map(median_in, cells)) for _, client, *cells in rows}


def brokers(title: str, unit: str) -> str:
    rows = ([client, *map(number, medians)] for client, medians in replayed(title).items())
    return pages.table([unit, *BROKERS], rows)


def failover() -> str:
    rows = []
    for event, words in FAILURES.items():
        waits = (row_of("failover", f"leader {event}: {it}")[3] for it in ("librdkafka", "Java"))
        rows.append([words, *(number(median_in(it)) for it in waits)])
    return pages.table(["the leader", "librdkafka waits, ms", "Java waits, ms"], rows)


def power() -> str:
    rows = []
    for library in LIBRARIES:
        names = (f"leader without power: {library}, {role}" for role in ("producer", "consumer"))
        rows.append([library, *(number(median_in(row_of("power", it)[3])) for it in names)])
    return pages.table(["the leader loses power", "producer waits, ms", "consumer waits, ms"], rows)


def clients() -> str:
    rows = []
    for part, name, words, peer in CLIENTS:
        theirs, ours = (number(median_in(it)) for it in row_of(part, name)[2:4])
        rows.append([words, ours, peer, theirs])
    return pages.table(["measurement", HIGHWATER, "peer", "its result"], rows)


def readers() -> str:
    rows = []
    for name in READERS:
        theirs, ours = (number(median_in(it)) for it in row_of("readers", name)[2:4])
        rows.append([name, ours, theirs])
    return pages.table(["GB/s", HIGHWATER, "Kafka"], rows)


def updated_pages() -> dict[Path, str]:
    headline = {
        "latency": latency("tail", "ext4-disk, 1 node", [HIGHWATER, "Kafka"]),
        "throughput": brokers("Throughput in MB/s", "MB/s"),
        "failover": failover(),
        "power": power(),
    }
    others = {
        "replicated": latency("tail-cluster", "ext4-disk, 3 nodes", [HIGHWATER]),
        "cpu": brokers("CPU seconds per GB", "CPU seconds per GB"),
        "readers": readers(),
        "clients": clients(),
    }
    parts = {ROOT / "README.md": headline, ROOT / "docs/performance.md": headline | others}
    return {page: pages.with_parts(page.read_text(), it) for page, it in parts.items()}


def plot_throughput(path: Path) -> None:
    rates = replayed("Throughput in MB/s")
    figure, axis = plots.subplots(figsize=(7, 3))
    for place, broker in enumerate(BROKERS):
        heights = [row + (place - 1) / 4 for row in range(len(rates))]
        axis.barh(heights, [it[place] for it in rates.values()], 0.23, label=broker,
                  color=COLOURS.get(broker, "#999999"))

    axis.set_yticks(range(len(rates)), list(rates))
    axis.set(xlabel="MB/s on one core", ylim=(len(rates) - 0.5, -0.5))
    figure.legend(loc="outside upper center", ncols=len(BROKERS))
    plots.save(figure, path)
