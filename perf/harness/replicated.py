"""What replicas cost: one partition on one disk, and on three nodes that acknowledge with two.

Three nodes on this machine share its cores and its disk with each other and the load: what three
machines would do at the same time is done one after the other here.
"""

from kit.cluster import NODES, Cluster
from kit.kafka_cluster import KafkaCluster
from kit.network import Network

from .bench import Line, at_least, at_most, median
from .load_generator import PRODUCE, LoadGenerator, series_of
from .machine import say
from .volumes import cluster_directory

RECORD_BYTES = 1024
SINGLE = ("--connections", 1, "--closed-loop")
# Without a warm-up: every record that is on the wire is in the report.
MANY = ("--connections", 4, "--closed-loop", "--in-flight", 256, "--warm-up-seconds", 0)
# Kafka syncs as often without falling behind.
RATE = 200
STEADY = ("--connections", 1, "--rate", RATE)
SYNCED = "log.flush.interval.messages=1\n"
KNEE_P99_MS = 200
LADDER = ("--connections", 4, "--ladder", "--p99-bound-ms", KNEE_P99_MS, "--rate-from", 100,
          "--rate-to", 200_000, "--warm-up-seconds", 0.5)
STEP_S = 2
KAFKA_RATIO_MIN = 3
# A batch of one record has more around it than this: it holds where records share batches.
WIRE_RATIO_MAX = 1.03
KEYS = ["cluster_p50_ratio", "cluster_p99_ratio", "cluster_rate_ratio", "cluster_wire_ratio",
        "cluster_kafka_p99_ratio", "cluster_kafka_unsynced_p99_ratio", "cluster_floor_p99_ratio",
        "cluster_kafka_knee_ratio", "cluster_kafka_unsynced_knee_ratio"]


def measure_cluster(bench, with_kafka):
    """Round by round a new cluster; the two kinds of topics take turns on it."""
    load = LoadGenerator(bench.broker, bench.cores.client)
    single = {1: [], NODES: []}
    many = {1: [], NODES: []}
    wire, floor = [], []
    steady, knees = ({"Highwater": [], "Kafka, synced": [], "Kafka": []} for _ in range(2))
    for number in range(1, bench.rounds + 1):
        say(f"cluster, round {number} of {bench.rounds}")
        with (
            cluster_directory(bench.work, bench.devices) as directory,
            Network(NODES) as network,
            Cluster(bench.broker, directory, places=network.places()) as cluster,
        ):
            for replicas in (1, NODES):
                bench.noise.settle()
                warm_up = ("--warm-up-seconds", bench.warm_up_s())
                single[replicas].append(
                    produce(bench, load, cluster, replicas, (*SINGLE, *warm_up))
                )
                sent_before = network.bytes_between_nodes()
                many[replicas].append(produce(bench, load, cluster, replicas, MANY))
                if replicas > 1:
                    sent = network.bytes_between_nodes() - sent_before
                    records = many[replicas][-1]["records"]
                    wire.append(sent / (records * RECORD_BYTES * (NODES - 1)))
            if with_kafka:
                steady["Highwater"].append(produce_steadily(bench, load, cluster))
                knees["Highwater"].append(knee(load, cluster))
        if with_kafka:
            with bench.durable_server() as server:
                floor.append(bench.append("floor", server, "--rate", RATE)["p99_us"])
        for name, properties in (("Kafka, synced", SYNCED), ("Kafka", "")) if with_kafka else ():
            say(f"  {name}")
            with (
                cluster_directory(bench.work, bench.devices) as directory,
                KafkaCluster(directory, properties=properties) as cluster,
            ):
                steady[name].append(produce_steadily(bench, load, cluster))
                knees[name].append(knee(load, cluster))
    found = lines_of(single, many, wire)
    return found + (kafka_lines(steady, knees, floor) if with_kafka else [])


def produce_steadily(bench, load, cluster):
    """Latencies at a fixed rate."""
    bench.noise.settle()
    pace = (*STEADY, "--warm-up-seconds", bench.warm_up_s())
    return produce(bench, load, cluster, NODES, pace)


def knee(load, cluster):
    """The highest rate with p99 below the bound; 0 where there is none."""
    report = load.run(
        PRODUCE, cluster.address, f"replicated-{NODES}", "--partitions", 1, "--replication-factor",
        NODES, "--record-bytes", RECORD_BYTES, "--acks", "all", *LADDER, seconds=STEP_S,
        what="ladder",
    )
    found = report.get("knee")
    return found["rate_per_s"] if found else 0


def kafka_lines(steady, knees, floor):
    """How many times longer records wait for Kafka's acknowledgement, and what each can take."""
    def line(key, name):
        samples = ([one["p99_us"] for one in steady[side]] for side in (name, "Highwater"))
        found = Line(key, f"1 KiB, {RATE} a second, p99: {name}", "us", *samples)
        found.value = median(found.floor) / median(found.broker)
        return found

    def knee_line(key, name):
        found = Line(key, f"knee: {name}", "/s", knees[name], knees["Highwater"])
        found.value = median(found.broker) / max(median(found.floor), 1)
        return found

    synced = line("cluster_kafka_p99_ratio", "Kafka, synced")
    raw = [one["p99_us"] for one in steady["Highwater"]]
    raw = Line("cluster_floor_p99_ratio", "  the same, p99: one disk, no broker", "us", floor, raw)
    raw.value = median(raw.broker) / median(raw.floor)
    return [
        at_least(synced, synced.value, KAFKA_RATIO_MIN),
        line("cluster_kafka_unsynced_p99_ratio", "Kafka"),
        raw,
        knee_line("cluster_kafka_knee_ratio", "Kafka, synced"),
        knee_line("cluster_kafka_unsynced_knee_ratio", "Kafka"),
    ]


def produce(bench, load, cluster, replicas, pace):
    """Latencies and rate of one window."""
    topic = f"replicated-{replicas}"
    report = load.run(
        PRODUCE, cluster.address, topic, "--partitions", 1, "--replication-factor", replicas,
        "--record-bytes", RECORD_BYTES, "--acks", "all", *pace, seconds=bench.seconds, what=topic,
    )
    series = series_of(report, PRODUCE)
    counted = {name: series[name] for name in ("records", "records_per_s")}
    return series["latency"] | counted


def lines_of(single, many, wire):
    def line(key, what, unit, samples, name):
        one, three = ([sample[name] for sample in samples[count]] for count in (1, NODES))
        found = Line(key, what, unit, one, three)
        found.value = median(three) / median(one)
        return found

    wires = Line("cluster_wire_ratio", "bytes between nodes per byte of records", "", [], wire)
    return [
        line("cluster_p50_ratio", "1 KiB, one in flight, p50", "us", single, "p50_us"),
        line("cluster_p99_ratio", "  the same, p99", "us", single, "p99_us"),
        line("cluster_rate_ratio", "1 KiB, 1,024 in flight", "/s", many, "records_per_s"),
        at_most(wires, median(wire), WIRE_RATIO_MAX),
    ]
