"""Timed windows of a load, with the CPU time of the whole machine, in alternating rounds."""

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from kit import kafka, machine
from kit.connection import Connection
from kit.records import record_batch

from .bench import Bench
from .machine import CannotMeasure, say
from .processes import Broker, ended_ticks
from .recordings import PARTITIONS, RECORD_BYTES, TOPIC, Replay
from .volumes import MIB, Volume

Side = TypeVar("Side")
Result = TypeVar("Result")
SMALL_TOPIC = "small"


@dataclass(frozen=True)
class Sample:
    """`figures` are the generator's own. Rates count the values of the records."""

    figures: dict[str, Any]
    sync_s: float
    cpu_s: float

    @property
    def mb_per_s(self) -> float:
        return self.megabytes / (self.figures["seconds"] + self.sync_s)

    @property
    def cpu_s_per_gb(self) -> float:
        return 1000 * self.cpu_s / self.megabytes

    @property
    def megabytes(self) -> float:
        return self.figures["records"] * RECORD_BYTES / 1e6


def machine_cpu_s() -> float:
    """A clock of all CPUs' busy time, less that of our children that have ended.

    It goes by idle time, which a tickless kernel measures, whereas it only samples busy time.
    """
    total, *cpus = (it for it in Path("/proc/stat").read_text().splitlines() if it[:3] == "cpu")
    idle_ticks = sum(map(int, total.split()[4:6]))
    return len(cpus) * time.monotonic() - (idle_ticks + ended_ticks()) / os.sysconf("SC_CLK_TCK")


def sync(volumes: Sequence[Volume]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(Volume.sync, volumes))


def timed(volumes: Sequence[Volume], generate: Callable[[], dict[str, Any]]) -> Sample:
    """Both clocks end after a final sync. `generate` runs the generator as a child process."""
    sync(volumes)
    cpu_s = machine_cpu_s()
    figures = generate()
    ended = time.monotonic()
    sync(volumes)
    return Sample(figures, time.monotonic() - ended, machine_cpu_s() - cpu_s)


@contextlib.contextmanager
def small_records(bench: Bench, server: Any) -> Iterator[None]:
    """One small record a second, as on any real broker. Highwater then protects their latency."""
    bench.open_topic(server, SMALL_TOPIC)
    has_ended = threading.Event()

    def produce() -> None:
        with Connection.to(server.address) as connection:
            while not has_ended.wait(1):
                if error := kafka.produce(connection, SMALL_TOPIC, record_batch([b"tick"]))[0]:
                    raise CannotMeasure(f"a small record has failed with error {error}")

    with ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce)
        try:
            yield
        finally:
            has_ended.set()
        producing.result()


def replayed(bench: Bench, volumes: Sequence[Volume], recording: Path, address: str) -> Sample:
    """A warm-up and a window on a broker that has the topic."""
    Replay.to_broker(bench, recording, address).run(bench.seconds, bench.fill_bytes // 3)
    replay = Replay.to_broker(bench, recording, address)
    before = replay.stored_records()
    sample = timed(volumes, lambda: replay.run(bench.seconds, bench.fill_bytes))
    # A broker also acknowledges a duplicate, without writing it.
    if (stored := replay.stored_records() - before) != sample.figures["records"]:
        raise CannotMeasure(f"{sample.figures['records']} records were sent, {stored} are stored")
    return sample


@contextlib.contextmanager
def highwater(bench: Bench, volume: Volume, shards: int = 1) -> Iterator[Broker]:
    # Larger segments would preallocate more than the volume has.
    settings = [f"idle={bench.idle}", f"topic.segment.bytes={128 * MIB}"]
    with (
        machine.directory("data", volume.path) as data,
        Broker(bench.broker, data, 0, shards, settings) as broker,
    ):
        bench.create_topic(broker, TOPIC, PARTITIONS)
        yield broker
        broker.kill()


def on_highwater(bench: Bench, volume: Volume, recording: Path, shards: int = 1) -> Sample:
    with highwater(bench, volume, shards) as broker, small_records(bench, broker):
        return replayed(bench, [volume], recording, broker.address)


def alternate(
    title: str, rounds: int, sides: Mapping[Side, Callable[[], Result]],
) -> dict[Side, list[Result]]:
    """Runs each side once per round, and reverses their order after each."""
    results: dict[Side, list[Result]] = {name: [] for name in sides}
    for number in range(rounds):
        say(f"{title}: round {number + 1} of {rounds}")
        for name in list(sides)[::-1 if number % 2 else 1]:
            results[name].append(sides[name]())
    return results
