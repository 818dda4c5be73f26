"""`perf/run tail`: the latency of small records at a fixed rate, while other things happen."""

import contextlib
import signal
import time
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any

from kit import bucket, environments, machine, operations, procedures
from kit.cluster import NODES, Cluster
from kit.kafka import delete_topic
from kit.kafka_cluster import KafkaCluster
from kit.waiting import until

from . import kafka, replay, replay_cluster, tail_report, volumes
from .bench import Bench
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import say
from .processes import Broker, run_tool
from .tail_report import (
    BASELINE, HIGHWATER, KAFKA, QUANTILES, RAW, RAW_SERVER, RAW_WRITE, Layout, Rounds, SlowRequest,
    Window,
)
from .tail_situations import LIMIT_S, PREFIX, RECORD_BYTES, SITUATIONS, Site, Situation
from .volumes import MIB, Volume
from .windows import Sample, alternate, sync

HELP = """\
Times small records in an open loop: on a quiet broker, a new cluster and a new topic, and beside
other work. Highwater alternates with a warm Apache Kafka that does not sync, and with a raw synced
write. Needs root, 8 GB of memory and 17 GB of disk. docs/internals/benchmarking.md has the method.

examples:
  perf/run tail --plot perf/report/tail.svg      everything: over an hour
  perf/run tail --volumes xfs-disk --nodes 1 --only quiet bulk --peers
"""
ROUNDS, VOLUMES, PARTS = 5, ("ext4-disk", "xfs-disk"), tuple(SITUATIONS)
CONNECTIONS = 4
SETTINGS = (
    *replay_cluster.SETTINGS, "log_cleaner_backoff_ms=100", "log_retention_check_interval_ms=200",
    # Node 1 has to remain the leader of everything.
    "balancer_mode=off",
)
PROPERTIES = (
    f"{replay_cluster.PROPERTIES}{replay.TOLERATES_PAUSES}"
    "controller.quorum.fetch.timeout.ms=3600000\n"
    "log.cleaner.backoff.ms=100\nlog.retention.check.interval.ms=200\n"
)
# For the timers that became due while Kafka was stopped.
RESUME_S = 1


def positive(text: str) -> float:
    if not float(text) > 0:
        raise ArgumentTypeError(f"{text} is not above 0")
    return float(text)


def add_options(command: ArgumentParser) -> None:
    command.add_argument("--nodes", nargs="+", type=int, choices=(1, NODES), default=(1, NODES),
                         help="sizes of the cluster (default: both)")
    command.add_argument("--peers", nargs="*", choices=["kafka"], default=["kafka"],
                         help="the other brokers; without a value, none (default: kafka)")
    command.add_argument("--rate", type=positive, default=2000, metavar="N",
                         help="records due per second (default 2000)")
    command.add_argument("--seconds", type=positive, help="of each window (default 5)")
    command.add_argument("--set", dest="settings", action="append", default=[],
                         metavar="KEY=VALUE", help="a setting of Highwater; may be repeated")
    command.add_argument("--plot", type=Path, metavar="SVG", help="draw the latencies in this file")


def produce(site: Site, topic: str, rate: float, seconds: float, warm_up_s: float = 0) -> Any:
    """Returns the latencies."""
    generator = LoadGenerator(site.bench.broker, site.bench.cores.client)
    arguments = produce_arguments(RECORD_BYTES, CONNECTIONS, ["--rate", rate], warm_up_s)
    report = generator.run(PRODUCE, site.leader.address, topic, *arguments, seconds=seconds,
                           what=site.leader.NAME)
    return series_of(report, PRODUCE)["latency"]


def slowest_request(site: Site, topic: str, since_s: float) -> SlowRequest | None:
    """None for a broker that does not report them, or if other requests were slower."""
    path = "/v1/slow-requests"
    if site.is_kafka or operations.ask(site.leader, path).status == HTTPStatus.NOT_FOUND:
        return None
    requests = operations.get_json(site.leader, path)["requests"]
    timed = (it for it in requests if it["topic"] == topic and it["timestamp"] >= 1000 * since_s)
    return next(timed, None)


def window(site: Site, situation: Situation, rate: float) -> Window:
    bench = site.bench
    if site.is_kafka or not situation.is_cluster_new:
        topic = site.open("live")
        produce(site, topic, rate, 2 * bench.warm_up_s())
    if situation.is_topic_new:
        topic = site.create("new")
        latency = produce(site, topic, rate, bench.seconds)
        return Window(latency, slowest=slowest_request(site, topic, since_s=0))

    with situation.beside(site) as meter:
        before = meter() if meter else 0
        began, since_s = time.monotonic(), time.time()
        latency = produce(site, topic, rate, bench.seconds, bench.warm_up_s())
        beside = (meter() - before) / (time.monotonic() - began) if meter else None
        return Window(latency, beside, slowest_request(site, topic, since_s))


def on_highwater(
    binary: object, bench: Bench, options: Namespace, devices: Sequence[Volume],
    situation: Situation,
) -> Window:
    """Starts new nodes of `binary`. The load generator is always that of `bench`."""
    settings = [f"idle={bench.idle}", *SETTINGS, *situation.settings, *options.settings]
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        home = enter(volumes.cluster_directory(Path(str(bench.work)), devices))
        if situation.has_bucket:
            store = bucket.Directory(enter(machine.directory("bucket", "/dev/shm")) / "tier")
            settings = [*store.settings(), "tier_upload_interval_ms=1000", *settings]

        if len(devices) == 1:
            nodes = leader = enter(Broker(binary, home / "1", bench.cores.server, 1, settings))
        else:
            nodes = enter(Cluster(binary, home, sets=["pin_cores=false", *settings]))
            procedures.wait_until_whole(nodes)
            leader = nodes[1]
        stack.callback(nodes.kill)
        return window(Site(bench, leader, home / "1", devices), situation, options.rate)


class Kafka:
    """The same JVMs for all rounds of a layout. They are stopped while others are measured."""

    def __init__(
        self, stack: contextlib.ExitStack, bench: Bench, devices: Sequence[Volume],
    ) -> None:
        self.home = stack.enter_context(volumes.cluster_directory(Path(str(bench.work)), devices))
        first = (self.home / "1").resolve()
        if len(devices) == 1:
            self.servers = [kafka.new_node(first, {bench.cores.server}, PROPERTIES)]
        else:
            cluster = KafkaCluster(self.home, None, PROPERTIES, kafka.environment())
            self.servers = list(cluster.nodes.values())
        for server in self.servers:
            stack.callback(server.kill)

        self.site = Site(bench, self.servers[0], first / "data", devices)
        self._signal(signal.SIGSTOP)

    def _signal(self, number: signal.Signals) -> None:
        for server in self.servers:
            server.process.send_signal(number)

    @contextlib.contextmanager
    def _resumed(self) -> Iterator[Site]:
        self._signal(signal.SIGCONT)
        time.sleep(RESUME_S)
        yield self.site

        with self.site.connect() as connection:
            while self.site.topics:
                delete_topic(connection, self.site.topics.pop())
        until(lambda: not any(self.home.glob(f"*/data/{PREFIX}*")), "Kafka deletes topics", LIMIT_S)
        self._signal(signal.SIGSTOP)

    def window(self, situation: Situation, rate: float) -> Window:
        with self._resumed() as site:
            return window(site, situation, rate)

    def warm_up(self, options: Namespace) -> str:
        """Runs each situation, then floods Kafka with single records. Returns a sentence."""
        for name in options.only:
            self.window(SITUATIONS[name], options.rate)

        with self._resumed() as site:
            topic = site.open("warm", 1, {"segment.bytes": 128 * MIB, "retention.bytes": 128 * MIB})

            def flood() -> Sample:
                figures = site.bench.load("durable-load", "kafka", site.leader, "--topic", topic,
                                          "--connections", 16, *site.bench.window()).result()
                return Sample({"records": figures["rate_per_s"], "seconds": 1}, sync_s=0, cpu_s=0)

            return replay.level_off(flood, time.monotonic())


def raw_write(bench: Bench, volume: Volume, rate: float) -> Window:
    figures = run_tool(bench.floor, "dsync-latency", "--file", volume.path / "raw",
                       "--core", bench.cores.server, "--writes", round(rate * bench.seconds))
    return Window(figures["written"])


def raw_server(bench: Bench, volume: Volume, rate: float) -> Window:
    with (
        machine.directory("raw", volume.path) as work,
        replace(bench, work=work).durable_server("--file-bytes", 64 * MIB) as server,
    ):
        return Window(bench.load(
            "durable-load", "floor", server, "--rate", rate, "--connections", CONNECTIONS,
            "--in-flight", 64, *bench.window()).result())


def measure_layout(
    bench: Bench, options: Namespace, devices: Sequence[Volume], peer: Kafka | None,
) -> Rounds:
    sides: dict[tuple[str, str], Callable[[], Window]] = {
        (RAW, RAW_WRITE): partial(raw_write, bench, devices[0], options.rate),
        (RAW, RAW_SERVER): partial(raw_server, bench, devices[0], options.rate),
    }
    for name in options.only:
        arguments = (bench, options, devices, SITUATIONS[name])
        sides[name, HIGHWATER] = partial(on_highwater, bench.broker, *arguments)
        if options.baseline:
            sides[name, BASELINE] = partial(on_highwater, options.baseline, *arguments)
        if peer:
            sides[name, KAFKA] = partial(peer.window, SITUATIONS[name], options.rate)

    def run(key: tuple[str, str]) -> Window:
        # No side pays for the deletions of the one before.
        sync(devices)
        if not options.quick:
            bench.noise.settle()
        result = sides[key]()
        figures = (f"{name} {result.latency[it]:,.0f}" for name, it in QUANTILES.items())
        say(f"  {', '.join(key)}: {', '.join(figures)} µs")
        if result.slowest:
            say(f"    slowest: {tail_report.explained(result.slowest)}")
        return result

    title = str(Layout(devices[0].name, len(devices)))
    return alternate(title, bench.rounds, {key: partial(run, key) for key in sides})


@contextlib.contextmanager
def devices_like(bench: Bench, first: Volume, count: int) -> Iterator[list[Volume]]:
    """One volume per node, mounted as `highwater tune` recommends."""
    with contextlib.ExitStack() as stack:
        another = partial(volumes.mounted, first.name, Path(str(bench.work)), first.mebibytes())
        devices = [first, *(stack.enter_context(another()) for _ in range(1, count))]
        for device in devices:
            machine.run("mount", "-o", "remount,noatime,lazytime", device.path)
        yield devices


def measure(bench: Bench, options: Namespace, mounted: Sequence[Volume]) -> list[str]:
    bench.seconds = options.seconds or (1 if options.quick else 5)
    # The cold log has to exceed the tail cache.
    bench.fill_bytes = max(bench.fill_bytes, 192 * MIB)
    bench.serve_where_the_disk_interrupts()
    notes = [f"Windows have {options.rate:,g} records of 1 KiB per second for {bench.seconds:g} s"]
    notes += [f"Highwater has `{it}`" for it in options.settings]
    if options.peers:
        kafka.fetch()
        notes.append("Kafka {} on {}".format(*kafka.versions()))
    if options.plot:
        # Whatever could prevent the plot fails now, and not after the measurement.
        environments.PLOTS.install()
        options.plot.touch()

    results = {}
    for volume in mounted:
        for nodes in options.nodes:
            layout = Layout(volume.name, nodes)
            with devices_like(bench, volume, nodes) as devices, contextlib.ExitStack() as stack:
                peer = Kafka(stack, bench, devices) if options.peers else None
                if peer and not options.quick:
                    notes.append(f"{layout}: {peer.warm_up(options)}")
                results[layout] = measure_layout(bench, options, devices, peer)

    if options.plot:
        tail_report.plot(results, options.plot)
    tables = (tail_report.latency_table(*it) for it in results.items())
    return [tail_report.targets_table(results), *tables, tail_report.slow_requests_table(results),
            "\n".join(f"{it}." for it in notes)]
