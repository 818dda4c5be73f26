"""`perf/run mirrors`: a mirror from Apache Kafka, beside MirrorMaker 2."""

import os
import signal
import subprocess
import sys
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

from kit import commands, kafka, machine, packages
from kit.apache_kafka import ApacheKafka, fetch
from kit.binary import ROOT
from kit.connection import Connection
from kit.procedures import command
from kit.records import record_batch
from kit.relay import Relay
from kit.server import Server
from kit.waiting import until

from .bench import Bench, Line, at_least, at_most, median
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import say

HELP = """\
Copies one partition from Apache Kafka to Highwater with a mirror and with MirrorMaker 2. Kafka
keeps 500 MB in /dev/shm. Missed targets do not change the exit code.

examples:
  perf/run mirrors            three rounds: about three minutes
  perf/run mirrors --quick    a smoke test
"""
KEYS = ["mirror_cpu_ratio", "mirror_lag_ratio", "mirror_producer_p99_ratio", "mirror_far_ratio"]
HEAD = ["measured", "unit", "against (min..max)", "Highwater (min..max)", "value", "target", "met"]
RECORD_BYTES, ROUND_TRIP_S = 1000, 0.05


def end_of(server: Any, topic: str = "bulk") -> int:
    with Connection.to(server.address) as link:
        return max(0, int(kafka.list_offset_answer(link, topic, 0, kafka.LATEST)[1]))


def catch_up(source: Any, target: Any, *helpers: Server) -> tuple[float, float]:
    """MB per second, and per CPU second of the target and its helpers."""
    def sample() -> tuple[int, float, float]:
        ticks = sum(it.cpu_ticks() for it in (target, *helpers))
        return end_of(target), time.monotonic(), ticks / os.sysconf("SC_CLK_TCK")

    before, end = sample(), end_of(source)
    until(lambda: end_of(target) >= end, "the copy catches up", 300, 0.02)
    records, seconds, cpu_s = (now - then for now, then in zip(sample(), before, strict=True))
    say(f"{records} records in {seconds:.2f} s and {cpu_s:.2f} CPU seconds")
    return records * RECORD_BYTES / 1e6 / seconds, records * RECORD_BYTES / 1e6 / cpu_s


def lag_p99_ms(source: Any, target: Any, samples: int) -> float:
    """From the source's acknowledgement of a record until a consumer of the target has it."""
    lags = []
    with Connection.to(source.address) as writer, target.connect() as reader:
        for _ in range(samples):
            _, offset = kafka.produce(writer, "live", record_batch())
            began = time.monotonic()
            until(lambda at=offset: kafka.fetch(reader, "live", 0, at, wait_ms=5000)[3], "its copy")
            lags.append(time.monotonic() - began)
            time.sleep(0.002)
    say(f"lag: median {median(lags) * 1000:.2f} ms")
    return sorted(lags)[samples * 99 // 100] * 1000


def time_own_writes(target: Any, samples: int) -> None:
    """The part of the lag that no copier can avoid."""
    times_ms = []
    with target.connect() as writer:
        for _ in range(samples):
            began = time.monotonic()
            assert kafka.produce(writer, "own", record_batch())[0] == 0
            times_ms.append((time.monotonic() - began) * 1000)
            time.sleep(0.002)
    p99 = sorted(times_ms)[samples * 99 // 100]
    say(f"a durable write alone: median {median(times_ms):.2f} ms, p99 {p99:.2f} ms")


def mirror_maker(bench: Bench, source: Any, target: Any) -> Server:
    """With its defaults, except for the names and the replicas of topics."""
    example = (ROOT / "examples" / "mirror-maker" / "mm2.properties").read_text().splitlines()
    file = Path(str(bench.work), "mm2.properties")
    file.write_text("\n".join([
        "clusters=old,new", "old->new.enabled=true", "old->new.topics=bulk,live",
        f"old.bootstrap.servers={source.address}", f"new.bootstrap.servers={target.address}",
        *(it for it in example if "replication." in it)]))
    return Server(["java", "-Xmx1g", "-cp", packages.CACHE / "examples" / "*",
                   "org.apache.kafka.connect.mirror.MirrorMaker", file, "--clusters", "new"],
                  ready=lambda _: None)


def of_mirror_maker(bench: Bench, source: Any, records: int) -> list[tuple[float, float]]:
    """The first round warms the JVMs up."""
    found = []
    with bench.start_broker() as target, mirror_maker(bench, source, target) as maker:
        until(lambda: "live" in command(target, "topic", "list"), "MirrorMaker starts", 120, 1)
        for _ in range(1 + bench.rounds):
            lag = lag_p99_ms(source, target, records // 200)
            maker.process.send_signal(signal.SIGSTOP)
            commands.output(bench.broker, "produce", "bulk", "-Xbatch.size=65536",
                            stdin=("x" * RECORD_BYTES + "\n") * records, address=source.address)
            maker.process.send_signal(signal.SIGCONT)
            found.append((catch_up(source, target, maker)[1], lag))
        maker.kill()
    return found[1:]


def start(target: Any, address: str, *words: str) -> None:
    """The copy is under way when this returns."""
    for rate in (["--rate=1kB"], words):
        command(target, "mirror", "create", "old", "--source", address, "--replace", *rate)
    until(lambda: end_of(target) > 1000, "the copy begins", 30, 0.01)


def producer_p99(bench: Bench, source: Any, *words: str) -> tuple[float, float]:
    """Quiet, and beside a copy that lasts for the whole window."""
    generator = LoadGenerator(bench.broker, bench.cores.client)
    arguments = produce_arguments(100, 4, ["--rate", 2000], 0.1)

    def window() -> float:
        report = generator.run(PRODUCE, target.address, "own", *arguments, seconds=1.5, what="p99")
        say(f"stages: {series_of(report, PRODUCE)['stages']}")
        return float(series_of(report, PRODUCE)["latency"]["p99_us"])

    with bench.start_broker() as target:
        command(target, "topic", "create", "own")
        quiet = window()
        start(target, source.address, *words)
        beside = window()
        say(f"p99 {quiet} us, then {beside} us; {end_of(target) / end_of(source):.0%} copied")
        return quiet, beside


def compare(bench: Bench, source: Any, distance: Relay, records: int) -> list[Line]:
    theirs, ours, rounds = of_mirror_maker(bench, source, records), [], range(bench.rounds)
    rates: dict[float, list[float]] = {0: [], ROUND_TRIP_S: []}
    for _ in rounds:
        with bench.start_broker() as target:
            start(target, source.address)
            ours.append((catch_up(source, target)[1], lag_p99_ms(source, target, records // 200)))
            command(target, "topic", "create", "own")
            time_own_writes(target, records // 200)
        for distance.delay_s, found in rates.items():
            with bench.start_broker() as target:
                start(target, distance.address)
                found.append(catch_up(source, target)[0])
    columns = [[[it[at] for it in side] for side in (theirs, ours)] for at in (0, 1)]
    full, limited = ([*map(list, zip(*(producer_p99(bench, source, *it) for _ in rounds),
                                     strict=True))] for it in ([], ["--rate=50MB"]))
    rows = (
        (KEYS[0], "per CPU second, against MirrorMaker", "MB", columns[0], at_least, 3),
        (KEYS[1], "p99 lag, against MirrorMaker", "ms", columns[1], at_most, 0.2),
        (KEYS[2], "producer's p99 beside a copy, against quiet", "us", full, at_most, 1.5),
        ("", "the same with --rate 50MB", "us", limited, at_most, 1.5),
        (KEYS[3], "one partition 50 ms away, against near", "MB/s", rates.values(), at_least, 0.5),
    )
    return [judge(Line(key, what, unit, other, own), median(own) / median(other), limit)
            for key, what, unit, (other, own), judge, limit in rows]


def measure(bench: Bench, options: Namespace) -> list[Line]:
    python = ["env", f"PYTHONPATH={ROOT / 'tests'}", sys.executable]
    subprocess.run([*python, "-c", "from harness import java; java.fetch()"],
                   cwd=ROOT / "examples", check=True)
    fetch()
    with (machine.directory("source", Path("/dev/shm")) as path, Relay() as distance,
          ApacheKafka(path, proxy=(distance.port, distance.address)) as source):
        commands.output(bench.broker, "topic", "create", "bulk", "live", address=source.address)
        return compare(bench, source, distance, 30_000 if options.quick else 120_000)
