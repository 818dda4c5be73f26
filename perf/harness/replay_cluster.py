"""`perf/run replay-cluster`: recorded requests on three nodes, beside Apache Kafka."""

import contextlib
import os
import time
from argparse import Namespace
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from kit import messages, pages, waiting
from kit.cluster import NODES, Cluster, Nodes
from kit.connection import Connection
from kit.kafka import delete_topic
from kit.kafka_cluster import KafkaCluster

from . import replay, volumes
from .bench import Bench, median
from .machine import CannotMeasure, say
from .recordings import PARTITIONS, TOPIC, record
from .report import number, spread
from .stock_producer import DELETES_AT_ONCE
from .volumes import MIB, Volume
from .windows import Sample, alternate, replayed

HELP = """\
Like `perf/run replay`, but with three replicas, each on its own device. Kafka does not sync.
Needs root, and 12 GB of disk or memory. docs/internals/benchmarking.md has the method.

examples:
  perf/run replay-cluster --write      about five minutes
"""
ROUNDS, VOLUMES = 5, ("ext4-disk",)
SETTINGS = ("delete_retention_hours=0", f"topic.segment.bytes={128 * MIB}")
PROPERTIES = (f"{DELETES_AT_ONCE}socket.receive.buffer.bytes=-1\nsocket.send.buffer.bytes=-1\n"
              "replica.socket.receive.buffer.bytes=-1\n")


def window(bench: Bench, cluster: Nodes, devices: Sequence[Volume], recording: Path) -> Sample:
    """Node 1 leads all partitions, because a recorded request has batches for any of them."""
    leader = cluster[1]
    assignments = [{"partition_index": it, "broker_ids": list(cluster.nodes)}
                   for it in range(PARTITIONS)]
    with Connection.to(leader.address) as connection:
        created = messages.call(connection, "CreateTopics", 5, topics=[{
            "name": TOPIC, "num_partitions": -1, "replication_factor": -1,
            "assignments": assignments,
        }])
        if messages.errors(created):
            raise CannotMeasure(f"{leader.NAME} has not created the topic: {created}")
        bench.open_topic(leader, TOPIC, PARTITIONS)
        sample = replayed(bench, devices, recording, leader.address)
        delete_topic(connection, TOPIC)
    waiting.until(lambda: not any(TOPIC in name for it in devices
                                  for _, names, _ in os.walk(it.path) for name in names),
                  f"{leader.NAME} deletes the topic")
    return sample


def measure_volume(bench: Bench, options: Namespace, first: Volume) -> list[list[str]]:
    recordings = {it: record(bench, it) for it in options.clients}
    work, rows = Path(str(bench.work)), list[list[str]]()
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        devices = [first]
        devices += [enter(volumes.mounted(first.name, work, 4096)) for _ in range(1, NODES)]
        homes = [enter(volumes.cluster_directory(work, devices)) for _ in range(2)]
        ours = enter(Cluster(bench.broker, homes[0], sets=SETTINGS))
        theirs = enter(KafkaCluster(homes[1], properties=PROPERTIES))
        if not options.quick:
            warming = partial(window, bench, theirs, devices, next(iter(recordings.values())))
            say(replay.level_off(warming, time.monotonic()))
        for client, recording in recordings.items():
            sides = {it[1].NAME: partial(window, bench, it, devices, recording)
                     for it in (ours, theirs)}
            rates = [[it.mb_per_s for it in side]
                     for side in alternate(client, bench.rounds, sides).values()]
            ratio = median([one / other for one, other in zip(*rates, strict=True)])
            rows.append([first.name, client, *map(spread, rates), number(ratio)])
    return rows


def measure(bench: Bench, options: Namespace, mounted: Sequence[Volume]) -> list[str]:
    head = ["three nodes", "client", "Highwater, MB/s", "Kafka, not synced", "ratio"]
    rows = [row for it in mounted for row in measure_volume(bench, options, it)]
    return [pages.table(head, rows)]
