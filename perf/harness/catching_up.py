"""How fast a replica gets what it lacks, and what the producers of another topic feel of it."""

import os

from kit.records import record_batch
from timing.producers import RECORD_BYTES, during

from .changes import Figure, live_figures

ROUNDS, MANY_ROUNDS = 3, 1
BACKLOG_PARTITIONS = 6
# Below what a broker takes by default.
RECORDS_A_BATCH = 900
MANY = 10_000
# An answer about so many is work that the live load would feel.
MANY_INTERVAL_S = 0.5
LED_S_MAX = 1
LIVE_RATIO_MAX = 1.5


def fill(stage, topic):
    """The megabytes that it has written."""
    batch = record_batch([os.urandom(RECORD_BYTES) for _ in range(RECORDS_A_BATCH)])
    written = topic.write(batch, stage.bench.fill_bytes // (len(batch) * topic.partitions))
    # Kafka has it in the page cache: that is not to be written while something is timed.
    os.sync()
    return written / 1e6


def note_rate(stage, part, megabytes):
    rate = megabytes / stage.samples[f"{part}_s"][-1]
    device = stage.bench.device_rates("--dsync")["fallocated_gb_per_s"] * 1000
    stage.note(f"{part}_mb_per_s", rate)
    stage.note(f"{part}_device_ratio", rate / device)


def come_back(stage, key, node, topic):
    with stage.timed(f"{key}_s"):
        with stage.timed(f"{key}_start_s"):
            stage.cluster.start_again([node])
        stage.live.wait_until_in_sync()
        topic.wait_until_in_sync()


def measure_catch_up(stage):
    topic = stage.topic("backlog", BACKLOG_PARTITIONS)
    for number in stage.rounds("catch-up", ROUNDS):
        node = stage.other_than_coordinator(number)
        with stage.live_load() as producers:
            quiet = stage.quiet(producers)
            stage.cluster[node].stop()
            topic.wait_until_missed(node)
            megabytes = fill(stage, topic)
            busy = during(producers, come_back, stage, "catch_up", node, topic)
        note_rate(stage, "catch_up", megabytes)
        stage.note_against_quiet("catch_up", 99, quiet, busy)


def measure_reassignment(stage):
    """Of a partition's two replicas the one that leads goes to the third node."""
    topic = stage.topic("moved", 1, replicas=2)
    megabytes = fill(stage, topic)

    def move(nodes):
        to = ",".join(map(str, nodes))
        with stage.timed("reassignment_s"):
            topic.command("partition", "move", topic.name, 0, "--to", to, "--no-wait")
            topic.wait_until(
                lambda one: set(one.replicas) == set(one.in_sync) == set(nodes), "it has moved"
            )

    for _ in stage.rounds("reassignment", ROUNDS):
        others = sorted(stage.cluster.nodes.keys() - {topic.placements()[0].leader})
        with stage.live_load() as producers:
            quiet = stage.quiet(producers)
            busy = during(producers, move, others)
        note_rate(stage, "reassignment", megabytes)
        stage.note_against_quiet("reassignment", 99, quiet, busy)


def measure_partitions(stage):
    """Every partition has a record when the node dies, and gets one more while it is away."""
    batch = record_batch([os.urandom(RECORD_BYTES)])
    with stage.timed("partitions_create_s"):
        topic = stage.topic("many", MANY, interval_s=MANY_INTERVAL_S)
        topic.write(batch)
    for number in stage.rounds("partitions", MANY_ROUNDS):
        topic.elect_preferred()
        topic.wait_until_in_sync()
        stage.bench.noise.settle()
        node = stage.other_than_coordinator(number)
        led = [partition for partition, one in topic.placements().items() if one.leader == node]
        assert led, f"node {node} leads nothing"
        with stage.live_load() as producers:
            quiet = stage.quiet(producers)
            with stage.timed("partitions_led_s"):
                stage.cluster[node].kill()
                topic.wait_until_led(led)
            with stage.timed("partitions_write_s"):
                topic.write(batch)
            busy = during(producers, come_back, stage, "partitions_catch_up", node, topic)
        stage.note_against_quiet("partitions", 99, quiet, busy)


CATCH_UP = [
    Figure("catch_up_mb_per_s", "a node catches up", "MB/s"),
    Figure("catch_up_device_ratio", "  over the device's durable rate", "", minimum=0.5),
    Figure("catch_up_s", "  from its start until in sync", "s"),
    Figure("catch_up_start_s", "    of that, until it is ready", "s"),
    *live_figures("catch_up", LIVE_RATIO_MAX),
]
REASSIGNMENT = [
    Figure("reassignment_mb_per_s", "a replica moves", "MB/s"),
    Figure("reassignment_device_ratio", "  over the device's durable rate", "", minimum=0.5),
    Figure("reassignment_s", "  until it has moved", "s"),
    *live_figures("reassignment", LIVE_RATIO_MAX),
]
PARTITIONS = [
    Figure("partitions_create_s", f"{MANY:,} partitions: made, a record in each", "s"),
    Figure("partitions_led_s", "  a node is killed: all are led again", "s", max, LED_S_MAX),
    Figure("partitions_write_s", "  then one more record in each", "s"),
    Figure("partitions_catch_up_s", "  from its start until in sync", "s"),
    Figure("partitions_catch_up_start_s", "    of that, until it is ready", "s"),
    *live_figures("partitions", LIVE_RATIO_MAX),
]
