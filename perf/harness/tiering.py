"""`perf/run tiering`: what a bucket costs producers, and how fast it is read."""

import json
import os
import subprocess
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

from kit import kafka, machine, operations
from kit.bucket import CURL, Store, seaweedfs
from kit.cluster import Cluster
from kit.procedures import command, place_topic
from kit.waiting import until

from .bench import Bench, Line, at_least, at_most, median
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import say

HELP = """\
Measures tiered storage on SeaweedFS, which runs on this machine and keeps its data in /dev/shm.
It needs root, micromamba and 8 GB of memory. docs/internals/methods.md has the method.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run tiering                     three rounds: about six minutes
  perf/run tiering --quick             a smoke test
"""
KEYS = ["tier_upload_p99_ratio", "tier_reader_p99_ratio", "tier_read_ratio", "tier_far_read_ratio",
        "tier_first_record_trips", "tier_move_ratio"]
HEAD = ["measured", "unit", "against (min..max)", "Highwater (min..max)", "value", "target", "met"]
MB = 1e6
DELAY_S = 0.05
LINK_BYTES_PER_S = 200_000_000
READER_BYTES_PER_S = 50_000_000
TIERED = ("remote.storage.enable=true", "local.retention.bytes=0")
SETTINGS = ("topic.segment.bytes=16MiB", "tier_upload_interval_ms=10s", "delete_retention_hours=0")


def described(server: Any, topic: str) -> Any:
    return json.loads(command(server, "topic", "describe", topic, "--json"))["partitions"][0]


def counter(server: Any, name: str) -> float:
    values, _ = operations.samples(operations.get(server, "/metrics"))
    return float(operations.total(values, f"highwater_tier_{name}_total"))


def store_rate(url: str, keys: list[str]) -> float:
    """MB/s of whole objects on one connection, or on four if that is more."""
    def rate(connections: int) -> float:
        began = time.monotonic()
        sizes = machine.run(*CURL, "--parallel", "--parallel-max", str(connections), "-w",
                            "%{size_download} ", *(f"-o{os.devnull}" for _ in keys),
                            *(f"{url}/{it}" for it in keys))
        return sum(map(int, sizes.split())) / MB / (time.monotonic() - began)

    return max(rate(1), rate(4))


def read_rate(bench: Bench, store: Store, sets: list[str]) -> float:
    with bench.start_broker(fresh=False, settings=sets) as server:
        until(lambda: not kafka.list_offset_answer(server.connect(), "old", 0, -2)[0], "the head")
        before = store.server.cpu_ticks(), server.cpu_ticks()
        result = bench.load("fetch-load", "kafka", server, "--topic", "old").result()
        say(f"read in {result['seconds']:.2f} s; CPU ticks of the store "
            f"{store.server.cpu_ticks() - before[0]}, of the node {server.cpu_ticks() - before[1]}")
        return float(result["gb_per_s"] * 1000)


def first_record_ms(bench: Bench, sets: list[str], offset: int) -> float:
    with bench.start_broker(fresh=False, settings=sets) as server, server.connect() as link:
        until(lambda: not kafka.list_offset_answer(link, "old", 0, -2)[0], "the head")
        began = time.monotonic()
        assert kafka.fetch(link, "old", 0, offset, 1, 5000)[3]
        return (time.monotonic() - began) * 1000


def reads(bench: Bench, store: Store, size: int) -> list[Line]:
    direct, proxied = ([*SETTINGS, *store.settings(it)] for it in (True, False))
    with bench.start_broker(settings=direct) as server:
        bench.create_topic(server, "old")
        bench.fill(server, "old", size)
        command(server, "config", "set", "old", *TIERED)
        began = time.monotonic()
        until(lambda: counter(server, "uploaded_bytes") >= size, "the upload", 300, 0.2)
        say(f"uploaded at {size / MB / (time.monotonic() - began):.0f} MB/s")
        until(lambda: described(server, "old")["size_bytes"] == 0, "no local records", 60, 1)
        middle = described(server, "old")["high_water_mark"] // 2
        say(f"{counter(server, 'requests'):.0f} requests for {size >> 20} MiB")
    keys = [it for it in store.keys() if "/objects/" in it]
    rounds, lines = range(bench.rounds), []
    for limit in (0, LINK_BYTES_PER_S):
        store.proxy.bytes_per_s, store.proxy.delay_s = limit, 0
        url = f"http://127.0.0.1:{store.proxy.server_address[1]}/tier" if limit else store.URL
        own = [store_rate(url, keys) for _ in rounds]
        for key, delay_s, target in ((KEYS[2], 0, 0.8), (KEYS[3], DELAY_S, 0.5)):
            store.proxy.delay_s = delay_s
            got = [read_rate(bench, store, proxied if limit or delay_s else direct) for _ in rounds]
            what = f"one consumer, +{delay_s * 1000:.0f} ms, {'200 MB/s' if limit else 'local'}"
            line = Line("" if limit else key, what, "MB/s", own, got)
            lines.append(at_least(line, median(got) / median(own), target))
    store.proxy.bytes_per_s = 0
    first = [first_record_ms(bench, proxied, middle) for _ in rounds]
    line = Line(KEYS[4], "first record, against a round trip", "ms", [DELAY_S * 1000], first)
    store.proxy.delay_s = 0
    return [*lines, at_most(line, median(first) / DELAY_S / 1000, 4)]


def latencies(bench: Bench, store: Store) -> list[Line]:
    """A producer of 16 MB/s. The store and the reader run only when the producer's core is idle."""
    generator = LoadGenerator(bench.broker, bench.cores.client)
    arguments = produce_arguments(8000, 4, ["--rate", 2000], 1)
    for thread in map(int, os.listdir(f"/proc/{store.server.process.pid}/task")):
        os.sched_setaffinity(thread, {bench.cores.client})
        os.sched_setscheduler(thread, os.SCHED_IDLE, os.sched_param(0))
    found: dict[str, list[float]] = {"quiet": [], "uploading": [], "beside a reader": []}
    with bench.start_broker(fresh=False, settings=[*SETTINGS, *store.settings(True)]) as server:
        def window(what: str, topic: str) -> None:
            before = counter(server, "uploaded_bytes") + counter(server, "downloaded_bytes")
            report = generator.run(PRODUCE, server.address, topic, *arguments,
                                   seconds=bench.seconds, what=what)
            found[what].append(series_of(report, PRODUCE)["latency"]["p99_us"])
            moved = counter(server, "uploaded_bytes") + counter(server, "downloaded_bytes") - before
            say(f"{what}: p99 {found[what][-1]} us, {moved / MB:.0f} MB to or from the bucket")

        for topic in ("plain", "tiered"):
            command(server, "topic", "create", topic, "--config=segment.bytes=1GiB")
        command(server, "config", "set", "tiered", TIERED[0])
        command(server, "quota", "set", "--client-id=reader",
                f"consumer_byte_rate={READER_BYTES_PER_S}")
        reader = ["chrt", "--idle", 0, "taskset", "-c", bench.cores.client, bench.broker, "consume",
                  "old", "--from-beginning", "-b", server.address, "-X", "client.id=reader"]
        for _ in range(2 * bench.rounds):
            window("quiet", "plain")
            window("uploading", "tiered")
            until(lambda: not described(server, "tiered")["tier"]["lag_bytes"], "uploads", 60, 1)
            with subprocess.Popen(list(map(str, reader)), stdout=subprocess.DEVNULL) as process:
                try:
                    window("beside a reader", "plain")
                finally:
                    process.kill()
    quiet = found.pop("quiet")
    return [
        at_most(Line(key, f"producer's p99 {what}", "us", quiet, p99),
                median(p99) / median(quiet), it)
        for (what, p99), key, it in zip(found.items(), KEYS[:2], (1.2, 1.5), strict=True)
    ]


def moves(bench: Bench, store: Store, size: int) -> Line:
    sets = [*SETTINGS, *store.settings(True), "tier_url=s3://tier/moves"]
    with Cluster(bench.broker, Path(str(bench.work), "cluster"), sets=sets) as cluster:
        def move_s(node: int) -> float:
            os.sync()
            began = time.monotonic()
            command(cluster, "partition", "move", "moved", 0, "--to", node, "--no-wait")
            with cluster[node].connect() as link:
                until(lambda: list(kafka.placements(link, "moved")[0].replicas) == [node],
                      "the move", 300, 0.01)
            return time.monotonic() - began

        place_topic(cluster, "moved", [1])
        bench.fill(cluster[1], "moved", size)
        whole = [move_s(it) for it in (2, 3, 1)]
        command(cluster, "config", "set", "moved", TIERED[0], f"local.retention.bytes={size // 20}")
        until(lambda: described(cluster, "moved")["size_bytes"] < size // 20 + (16 << 20)
              and not described(cluster, "moved")["tier"]["lag_bytes"], "the upload", 300, 1)
        small = [move_s(it) for it in (2, 3, 1)]
    line = Line(KEYS[5], "move with 95% in the bucket, against none", "s", whole, small)
    return at_most(line, median(small) / median(whole), 0.1)


def measure(bench: Bench, options: Namespace) -> list[Line]:
    size = 256 << 20 if options.quick else 1 << 30
    bench.seconds = 2 if options.quick else 6
    with machine.directory("bucket", Path("/dev/shm")) as path, seaweedfs(path) as store:
        return [*reads(bench, store, size), moves(bench, store, 3 * size), *latencies(bench, store)]
