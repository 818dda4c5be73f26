"""NATS JetStream with a sync per write, under its own load generator, `nats bench`."""

import contextlib
import csv
import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from kit import commands, machine, packages, pages
from kit.server import Server

from .bench import Bench
from .machine import say
from .processes import pinned
from .recordings import CONNECTIONS, RECORD_BYTES, TOPIC
from .report import spread
from .volumes import Volume
from .windows import Sample, alternate, highwater, timed

# Debian 12 has 2.9, which lacks `sync_interval`.
VERSION = "2.15.0"
MODULES = (
    f"github.com/nats-io/nats-server/v2@v{VERSION}", "github.com/nats-io/natscli/nats@v0.5.0",
)
PROGRAMS = packages.TOOLS / "nats"
MODES = ("async", "atomic", "fast")
# One batch of `nats bench` on each connection.
RECORDS_MIN = 500 * CONNECTIONS


def install() -> None:
    def build() -> None:
        packages.require(go="golang-go")
        variables = os.environ | {"GOBIN": str(PROGRAMS), "CGO_ENABLED": "0"}
        for module in MODULES:
            packages.say(f"{module} into {PROGRAMS}")
            packages.run(["go", "install", module], env=variables)

    packages.stamped("nats", packages.digest_of(*MODULES), build)


class JetStream(Server):
    NAME = "NATS"

    def __init__(self, bench: Bench, directory: Path) -> None:
        self.bench, self.address = bench, f"127.0.0.1:{machine.free_port()}"
        config = directory / "nats.conf"
        config.write_text(f'listen: "{self.address}"\n'
                          f'jetstream {{ store_dir: "{directory}", sync_interval: always }}\n')
        super().__init__([PROGRAMS / "nats-server", "--config", config],
                         before=pinned({bench.cores.server}))

    def publish(self, mode: str, records: int) -> dict[str, Any]:
        results = Path(f"{self.bench.work}/nats.csv")
        commands.output(
            PROGRAMS / "nats", "--no-context", "--server", self.address, "--timeout=60s", "bench",
            "js", "pub", mode, "replay", "--create", "--no-progress", "--clients", CONNECTIONS,
            "--msgs", records, "--size", RECORD_BYTES, "--csv", results,
            "--maxbytes", self.bench.fill_bytes, preexec_fn=pinned({self.bench.cores.client}))
        clients = list(csv.DictReader(results.read_text().splitlines()))
        return {"records": sum(int(it["MsgCount"]) for it in clients),
                "p99_us": max(float(it["P99LatencyMicroSecs"]) for it in clients),
                "seconds": max(float(it["DurationSecs"]) for it in clients)}


@contextlib.contextmanager
def running(bench: Bench, volume: Volume) -> Iterator[JetStream]:
    with machine.directory("nats", volume.path) as directory, JetStream(bench, directory) as server:
        yield server
        server.kill()


def window(bench: Bench, volume: Volume, mode: str, records: int) -> Sample:
    with running(bench, volume) as server:
        server.publish(mode, records // 4)
        return timed([volume], lambda: server.publish(mode, records))


def fastest(bench: Bench, volume: Volume) -> tuple[str, Callable[[], Sample]]:
    """Tries each way of publishing. Returns the fastest, and a function that measures it."""
    rates = {mode: window(bench, volume, mode, RECORDS_MIN).mb_per_s for mode in MODES}
    say(f"NATS on {volume.name}, MB/s: " + ", ".join(f"{it} {rates[it]:.1f}" for it in MODES))
    mode = max(MODES, key=rates.__getitem__)
    records = min(int(rates[mode] * 1e6 * bench.seconds), bench.fill_bytes // 2) // RECORD_BYTES
    return mode, partial(window, bench, volume, mode, max(records, RECORDS_MIN))


def latency_table(bench: Bench, mounted: Sequence[Volume]) -> str:
    """Each client waits for one record at a time."""
    def ours(volume: Volume) -> float:
        with highwater(bench, volume) as broker:
            flags = [*bench.window(), "--topic", TOPIC, "--connections", CONNECTIONS]
            return float(bench.load("durable-load", "kafka", broker, *flags).result()["p99_us"])

    def theirs(volume: Volume) -> float:
        return float(window(bench, volume, "sync", RECORDS_MIN).figures["p99_us"])

    rows = []
    for it in mounted:
        sides = {"ours": partial(ours, it), "theirs": partial(theirs, it)}
        rows.append([it.name, *map(spread, alternate("latency", bench.rounds, sides).values())])
    return pages.table(["p99 of single records, µs", "Highwater", "JetStream, synced"], rows)
