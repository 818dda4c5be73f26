"""`perf/run cluster`: its parts, and the clusters that they are measured on."""

import contextlib
import functools
import time
from argparse import Namespace
from collections import namedtuple

from kit.checks import FAILURES, reason
from kit.cluster import NODES, Cluster
from kit.kafka_cluster import KafkaCluster
from clusters.node_losses import loss_of

from . import catching_up, leader_changes, overload, replicated, scale, silent_host, volumes
from .bench import Bench, Line
from .changes import Stage
from .machine import CannotMeasure, say

HELP = """\
Measures three nodes: what replicas cost, and what clients feel when nodes go, come and change.

parts:
  replicas       a partition with three replicas against one with a single one
  kill           how long librdkafka and Java, with their defaults, wait when a leader is killed,
  pause          ... stands still (SIGSTOP),
  cut            ... is cut off from the other nodes,
  coordinator    ... is killed and has led the metadata, too,
  handoff        ... leaves (SIGTERM), and leads again (preferred election)
  power          how long producers and consumers wait when a leader's host loses power: ours, and
                 librdkafka and Java with short timeouts and, in one round, with their defaults
  rolling        the stock producers' p99.9 while all nodes are restarted, against quiet
  catch-up       a node gets what it has missed: the rate, and p99 of live records against quiet
  reassignment   the same of a replica that moves
  partitions     a node with 10,000 replicas is killed, and comes back
  overload       twice the load that network, CPU, disk and cold reads can take, 30 s each
  first-writes   how long a producer waits during the first writes to 2,000 other partitions
  scale          a node with 10,000, then 100,000 idle replicas is killed, and comes back

Needs root, for network namespaces. docs/internals/benchmarking.md has the method and the JSON keys.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run cluster                        everything: about twenty minutes
  perf/run cluster --kafka                beside Apache Kafka: a minute or more for each part
  perf/run cluster --only rolling --rounds 20
  perf/run cluster --kafka --only replicas power partitions    Kafka does these only when named
  perf/run cluster --quick                a smoke test
"""
REPLICAS = "replicas"
Part = namedtuple("Part", "measure figures")
# They follow each other on one cluster: those that leave much on it come last.
PARTS = {
    "kill": Part(leader_changes.measure_kill, leader_changes.KILL),
    "pause": Part(leader_changes.measure_pause, leader_changes.PAUSE),
    "cut": Part(leader_changes.measure_cut, leader_changes.CUT),
    "coordinator": Part(leader_changes.measure_coordinator, leader_changes.COORDINATOR),
    "handoff": Part(leader_changes.measure_handoff, leader_changes.HANDOFF),
    "power": Part(silent_host.measure_power, silent_host.POWER),
    "rolling": Part(leader_changes.measure_rolling, leader_changes.ROLLING),
    "overload": Part(overload.measure_overload, overload.OVERLOAD),
    "first-writes": Part(scale.measure_first_writes, scale.FIRST_WRITES),
    "scale": Part(scale.measure_scale, scale.SCALE),
    "catch-up": Part(catching_up.measure_catch_up, catching_up.CATCH_UP),
    "reassignment": Part(catching_up.measure_reassignment, catching_up.REASSIGNMENT),
    "partitions": Part(catching_up.measure_partitions, catching_up.PARTITIONS),
}
NAMES = [REPLICAS, *PARTS]
# Each takes Kafka minutes.
KAFKA_WHEN_NAMED = (REPLICAS, "power", "partitions")
# These read Highwater's metrics and log.
NOT_FOR_KAFKA = ("overload", "first-writes", "scale")
FIGURES = [figure for part in PARTS.values() for figure in part.figures]
KEYS = replicated.KEYS + [
    f"{side}_{figure.key}" for side in ("cluster", "cluster_kafka") for figure in FIGURES
]
HEAD = ["measured", "unit", "one replica, or Kafka (min..max)", "three replicas (min..max)",
        "value", "target", "met"]
# Kafka is not to elect by itself in the middle of something else.
KAFKA_PROPERTIES = "auto.leader.rebalance.enable=false\n"


def add_options(command):
    command.add_argument("--only", nargs="+", choices=NAMES, metavar="PART",
                         help="measure only these parts")
    command.add_argument("--volume", choices=volumes.NAMES,
                         help="give each node its own loop device of this kind, with 5 GiB")
    command.add_argument("--kafka", action="store_true",
                         help="beside three nodes of Apache Kafka, too")
    command.add_argument("--alternate", action="store_true",
                         help="take turns with Kafka, on a new cluster in each round")
    command.add_argument("--kafka-rounds", type=int, default=1, metavar="N",
                         help="its rounds in all parts but replicas (default 1)")


def measure(bench, options):
    """All lines, and what could not be measured and why."""
    with contextlib.ExitStack() as stack:
        bench.devices = [stack.enter_context(volumes.mounted(options.volume, bench.work, 8192))
                         for _ in range(NODES) if options.volume]
        return measure_parts(bench, options)


def measure_parts(bench: Bench, options: Namespace) -> tuple[list[Line], list[tuple[str, str]]]:
    names = options.only or NAMES
    kafka_names = options.only or [name for name in NAMES if name not in KAFKA_WHEN_NAMED]
    kafka_names = [name for name in kafka_names if options.kafka and name not in NOT_FOR_KAFKA]
    lines, failures = [], []
    if REPLICAS in names:
        with noting(failures, REPLICAS):
            lines += replicated.measure_cluster(bench, REPLICAS in kafka_names)
    rounds = 1 if options.quick else options.rounds
    highwater = functools.partial(Cluster, bench.broker)
    kafka = functools.partial(KafkaCluster, properties=KAFKA_PROPERTIES)
    ours, kafkas = {}, {}
    sides = [(ours, "Highwater", highwater, names, rounds),
             (kafkas, "Kafka", kafka, kafka_names, options.kafka_rounds)]
    if options.alternate:
        sides = [(*side[:-1], 1) for side in sides] * bench.rounds
    for samples, *side in sides:
        for key, found in samples_of(bench, *side, failures).items():
            samples.setdefault(key, []).extend(found)
    return lines + lines_of(ours, kafkas), failures


@contextlib.contextmanager
def noting(failures, what):
    """A failure ends what is in the `with`, and nothing else."""
    try:
        yield
    except (CannotMeasure, *FAILURES) as failure:
        say(f"{what}: {reason(failure)}")
        failures.append((what, reason(failure)))


def samples_of(bench, side, make_cluster, names, rounds, failures):
    """By key, of the parts that came to their end; after one that did not the cluster is new."""
    samples, stage = {}, None
    with noting(failures, f"the end of {side}"), contextlib.ExitStack() as kept:
        for name in (name for name in PARTS if name in names):
            say(f"{side}: {name}")
            began = time.monotonic()
            usable, stage = stage, None
            with noting(failures, f"{name} of {side}"), kept.pop_all() as stack:
                usable = usable or stack.enter_context(new_stage(bench, make_cluster, rounds))
                PARTS[name].measure(usable)
                samples |= usable.samples
                kept.push(stack.pop_all())
                stage = usable
            say(f"  {time.monotonic() - began:.0f} s")
    return samples


@contextlib.contextmanager
def new_stage(bench, make_cluster, rounds):
    bench.noise.settle()
    with (
        volumes.cluster_directory(bench.work, bench.devices) as directory,
        loss_of("cut") as cut,
        cut.start(make_cluster, directory) as cluster,
    ):
        try:
            yield Stage(bench, cluster, cut, rounds)
        except FAILURES:
            say(cluster.said())
            raise
        # Nothing of it is needed any more, and an end in good order takes its time.
        cluster.kill()


def lines_of(ours, kafkas):
    lines = []
    for figure in FIGURES:
        beside = kafkas.get(figure.key, [])
        if figure.key in ours:
            lines.append(figure.line(ours[figure.key], beside))
        if beside:
            lines.append(Line(f"cluster_kafka_{figure.key}", "", "", value=figure.sum_up(beside)))
    return lines
