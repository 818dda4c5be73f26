"""`perf/run replay`: recorded requests of stock clients, beside Apache Kafka and NATS JetStream."""

import contextlib
import itertools
import signal
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from kit import messages, pages, waiting
from kit.connection import Connection
from kit.kafka import delete_topic

from . import jetstream, kafka, volumes
from .bench import Bench, median
from .machine import CannotMeasure, say
from .processes import FloorServer
from .recordings import PARTITIONS, TOPIC, Replay, record
from .report import judged, number, spread
from .stock_producer import DELETES_AT_ONCE
from .volumes import Volume
from .windows import Sample, alternate, on_highwater, replayed, small_records, timed

HELP = """\
Replays recorded requests of the Java client and librdkafka from memory, so that the broker limits
the rate. Highwater alternates with Apache Kafka, NATS JetStream and a server that only responds.
Needs root, 8 GB of memory and 8 GB of disk. docs/internals/benchmarking.md has the method.

examples:
  perf/run replay --baseline OLD --write      about nine minutes
  perf/run replay --volumes xfs-memory --clients java --peers nats
"""
ROUNDS, VOLUMES = 3, volumes.NAMES
PEERS = ("kafka", "nats")
# The least throughput over that of Kafka without syncing.
OVER_KAFKA = {"java": 2, "java-128k": 2, "java-lz4": 1.6, "java-zstd": 1.6, "librdkafka": 2.5}
GENERATOR = "generator alone"
WARM_UP_S_MAX = 75
# The share of the baseline's throughput that a new build has to keep.
OVER_BASELINE = 0.95
# Kafka is warm when so many windows have not been better, by this factor, than all before them.
LEVEL_WINDOWS, GROWTH = 3, 1.1
# Kafka is stopped while others are measured, which its controller must not take for a failure.
TOLERATES_PAUSES = "broker.session.timeout.ms=3600000\n"
Rounds = dict[str, list[Sample]]


class Kafka:
    """One JVM with a log directory on each volume. It is stopped while others are measured."""

    def __init__(self, bench: Bench, server: kafka.KafkaServer) -> None:
        self.bench, self.server = bench, server

    def window(self, volume: Volume, recording: Path, syncs: bool) -> Sample:
        self.server.process.send_signal(signal.SIGCONT)
        logs = volume.path / "kafka"
        with Connection.to(self.server.address) as connection:
            # Kafka remembers the directory for partitions that do not exist yet.
            topics = [{"name": TOPIC, "partitions": list(range(PARTITIONS))}]
            messages.call(connection, "AlterReplicaLogDirs", 2,
                          dirs=[{"path": str(logs), "topics": topics}])
            created = messages.call(connection, "CreateTopics", 5, topics=[{
                "name": TOPIC, "num_partitions": PARTITIONS, "replication_factor": 1,
                "configs": [{"name": "flush.messages", "value": "1"}] if syncs else [],
            }])
            self.bench.open_topic(self.server, TOPIC, PARTITIONS)
            if messages.errors(created) or len(list(logs.glob(f"{TOPIC}-*"))) != PARTITIONS:
                raise CannotMeasure(f"Kafka has not created the topic in {logs}: {created}")
            with small_records(self.bench, self.server):
                sample = replayed(self.bench, [volume], recording, self.server.address)
            delete_topic(connection, TOPIC)
        waiting.until(lambda: not any(logs.glob(f"{TOPIC}-*")), "Kafka deletes the topic")
        self.server.process.send_signal(signal.SIGSTOP)
        return sample

    def warm_up(self, volume: Volume, recordings: Sequence[Path]) -> str:
        """Returns a sentence for the report."""
        began = time.monotonic()
        for recording, syncs in itertools.product(recordings, (False, True)):
            self.window(volume, recording, syncs)
        return level_off(partial(self.window, volume, recordings[0], syncs=False), began)


def has_levelled(rates: Sequence[float]) -> bool:
    before, last = rates[:-LEVEL_WINDOWS], rates[-LEVEL_WINDOWS:]
    return len(before) >= LEVEL_WINDOWS and max(last) <= GROWTH * max(before)


def level_off(window: Callable[[], Sample], began: float) -> str:
    """Repeats a window until Kafka's rate stops growing. Returns a sentence for the report."""
    rates = list[float]()
    while not has_levelled(rates) and time.monotonic() - began < WARM_UP_S_MAX:
        rates.append(window().mb_per_s)
        say(f"Kafka warms up: {rates[-1]:,.0f} MB/s")
    state = "had" if has_levelled(rates) else "had **not**"
    return f"Kafka's rate {state} levelled after a warm-up of {time.monotonic() - began:.0f} s"


@contextlib.contextmanager
def running_kafka(bench: Bench, mounted: Sequence[Volume]) -> Iterator[Kafka]:
    kafka.fetch()
    home = Path(f"{bench.work}/kafka")
    directories = ",".join(f"{it.path}/kafka" for it in mounted)
    properties = f"log.dirs={directories}\nmetadata.log.dir={home}/data\n"
    # Its default of 100 KiB would turn off the kernel's tuning, which the others have.
    properties += f"socket.receive.buffer.bytes=-1\n{DELETES_AT_ONCE}{TOLERATES_PAUSES}"
    with kafka.new_node(home, {bench.cores.server}, properties) as server:
        yield Kafka(bench, server)
        server.kill()


def on_responder(bench: Bench, volume: Volume, recording: Path) -> Sample:
    with FloorServer(bench.floor, bench.cores.server, "responder") as server:
        replay = Replay(bench, recording, server.address)
        return timed([volume], lambda: replay.run(bench.seconds, bench.fill_bytes))


def measure_volume(
    bench: Bench, options: Namespace, volume: Volume, peer: Kafka | None,
) -> dict[str, Rounds]:
    """The samples by client and server."""
    sides: dict[str, Callable[[], Sample]] = {}
    for client in options.clients:
        where = (volume, record(bench, client))
        sides[f"{client}/{GENERATOR}"] = partial(on_responder, bench, *where)
        sides[f"{client}/Highwater"] = partial(on_highwater, bench, *where)
        if options.baseline:
            other = replace(bench, broker=options.baseline)
            sides[f"{client}/baseline"] = partial(on_highwater, other, *where)
        if peer:
            sides[f"{client}/Kafka, not synced"] = partial(peer.window, *where, syncs=False)
            sides[f"{client}/Kafka, synced"] = partial(peer.window, *where, syncs=True)
    if "nats" in options.peers:
        mode, window = jetstream.fastest(bench, volume)
        sides[f"nats bench {mode}/JetStream, synced"] = window
    results: dict[str, Rounds] = {}
    for name, samples in alternate(volume.name, bench.rounds, sides).items():
        client, server = name.split("/")
        results.setdefault(client, {})[server] = samples
    return results


def broker_table(results: dict[str, dict[str, Rounds]], figure: Callable[[Sample], float]) -> str:
    rows = {(volume, client): rounds for volume, clients in results.items()
            for client, rounds in clients.items()}
    brokers = list(dict.fromkeys(it for one in rows.values() for it in one if it != GENERATOR))
    return pages.table(["volume", "client", *brokers], (
        [*names, *(spread(list(map(figure, rounds.get(it, [])))) for it in brokers)]
        for names, rounds in rows.items()))


def paired_rounds(
    results: dict[str, dict[str, Rounds]], other: str,
) -> Iterator[tuple[str, str, list[tuple[Sample, Sample]]]]:
    """By volume and client, Highwater's sample of each round with that of the other server."""
    for volume, clients in results.items():
        for client, rounds in clients.items():
            if other in rounds:
                yield volume, client, list(zip(rounds["Highwater"], rounds[other], strict=True))


def targets_table(results: dict[str, dict[str, Rounds]]) -> str:
    """Medians of the rounds' ratios."""
    rows = []
    for volume, client, pairs in paired_rounds(results, "Kafka, not synced"):
        rate = median([ours.mb_per_s / theirs.mb_per_s for ours, theirs in pairs])
        cpu = median([theirs.cpu_s_per_gb / ours.cpu_s_per_gb for ours, theirs in pairs])
        target = 1.1 if client.endswith(("lz4", "zstd")) else 2
        rows.append([volume, client, judged(rate, rate >= OVER_KAFKA[client]),
                     f"≥ {OVER_KAFKA[client]}", judged(cpu, cpu >= target), f"≥ {target}"])
    return pages.table(["over Kafka, not synced", "client", "throughput", "target",
                        "bytes per CPU second", "target"], rows)


def baseline_table(results: dict[str, dict[str, Rounds]]) -> str:
    """Medians of the rounds' ratios to the other build."""
    rows = []
    for volume, client, pairs in paired_rounds(results, "baseline"):
        rate = median([ours.mb_per_s / theirs.mb_per_s for ours, theirs in pairs])
        rows.append([volume, client, judged(rate, rate >= OVER_BASELINE)])
    head = ["over the baseline", "client", f"throughput; target ≥ {OVER_BASELINE}"]
    return pages.table(head, rows)


def generator_row(client: str, by_volume: Sequence[Rounds]) -> list[str]:
    alone = [it for rounds in by_volume for it in rounds[GENERATOR]]
    best = max(median([it.mb_per_s for it in samples]) for rounds in by_volume
               for server, samples in rounds.items() if server != GENERATOR)
    rates, sent = [it.mb_per_s for it in alone], alone[0].figures
    ratio = median(rates) / best
    return [client, number(sent["bytes"] / sent["batches"] / 1024),
            number(sent["batches"] / sent["requests"]), spread(rates), judged(ratio, ratio >= 2)]


def measure(bench: Bench, options: Namespace, mounted: Sequence[Volume]) -> list[str]:
    recordings = [record(bench, it) for it in options.clients]
    notes, peer = [], None
    if "nats" in options.peers:
        jetstream.install()
        notes.append(f"NATS {jetstream.VERSION}")
    with contextlib.ExitStack() as stack:
        if "kafka" in options.peers:
            peer = stack.enter_context(running_kafka(bench, mounted))
            notes.append("Kafka {} on {}".format(*kafka.versions()))
            if not options.quick:
                notes.append(peer.warm_up(mounted[-1], recordings))
        results = {it.name: measure_volume(bench, options, it, peer) for it in mounted}
    head = ["client", "KiB per batch", "batches per request", f"{GENERATOR}, MB/s",
            "over the best broker; target ≥ 2"]
    rows = (generator_row(it, [one[it] for one in results.values()]) for it in options.clients)
    return [
        *([targets_table(results)] if peer else []),
        *([baseline_table(results)] if options.baseline else []),
        "Throughput in MB/s:", broker_table(results, lambda it: it.mb_per_s),
        "CPU seconds per GB, of the whole machine less the generator:",
        broker_table(results, lambda it: it.cpu_s_per_gb), pages.table(head, rows),
        *([jetstream.latency_table(bench, mounted)] if "nats" in options.peers else []),
        "\n".join(f"{it}." for it in notes),
    ]
