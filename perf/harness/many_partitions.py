"""Small records over a thousand partitions against one: rates, latency, and bytes written.

The load is `highwater bench`. To one partition the records that a producer has in flight share a
batch; over a thousand each is a batch of its own, for the load as for the broker.
"""

from collections import defaultdict

from kit import operations
from kit.waiting import until

from .bench import Line, at_least, at_most, median
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import check_descriptors, say

PARTITIONS = 1000
# The broker uses some for each partition.
DESCRIPTORS = 16_000
PRODUCERS = 100
RECORD_BYTES = 100
# With the header of a batch, and its own.
LONE_BATCH_BYTES = 170
RATE_PER_S, RATE_CONNECTIONS = 5000, 4
LOADS = {
    "batched": (PRODUCERS, ["--closed-loop", "--in-flight", 64]),
    "single": (PRODUCERS, ["--closed-loop", "--in-flight", 1]),
    "paced": (RATE_CONNECTIONS, ["--rate", RATE_PER_S]),
}


def unsettled_bytes(broker):
    values, _ = operations.samples(operations.get(broker, "/metrics"))
    return operations.total(values, "highwater_journal_unsettled_bytes")


def run_load(bench, server, topic, name, seconds):
    connections, pace = LOADS[name]
    arguments = produce_arguments(RECORD_BYTES, connections, [*pace, "--spread", "round-robin"], 0)
    generator = LoadGenerator(bench.broker, bench.cores.client)
    report = generator.run(PRODUCE, server.address, topic, *arguments, seconds=seconds, what=name)
    # What a load has left in the journal is written once more: at its cost, not the next one's.
    until(lambda: unsettled_bytes(server) == 0, "the journal is settled", interval_s=1)
    return series_of(report, PRODUCE)


def measure_side(bench, server, samples):
    for topic, partitions in (("one", 1), ("many", PARTITIONS)):
        bench.open_topic(server, topic, partitions)
        run_load(bench, server, topic, "batched", bench.seconds)
        for name in LOADS:
            with bench.costs(server) as costs:
                series = run_load(bench, server, topic, name, bench.seconds)
            records = series["records"]
            found = series["latency"] | {
                "per_s": series["records_per_s"],
                "written": costs.written_bytes / (records * LONE_BATCH_BYTES),
                "cpu_us": costs.cpu_s * 1e6 / records,
                "load_us": costs.load_cpu_s * 1e6 / records,
            }
            for metric, value in found.items():
                samples[topic, name, metric].append(value)


def measure_many(bench):
    check_descriptors(DESCRIPTORS)
    samples = defaultdict(list)
    floor = []
    for number in range(1, bench.rounds + 1):
        say(f"{PARTITIONS} partitions against one, round {number} of {bench.rounds}")
        with bench.start_broker() as server:
            measure_side(bench, server, samples)
        with bench.durable_server() as server:
            pace = ["--rate", RATE_PER_S, "--connections", RATE_CONNECTIONS, "--in-flight", 64]
            floor.append(bench.append("floor", server, "--size", LONE_BATCH_BYTES, *pace)["p99_us"])
    return [*lines_of(samples), Line("", "  the raw server at 5,000 a second, p99", "us", floor)]


# Key, title, unit, load, metric, how it is judged, and against what.
ROWS = [
    ("many_partitions", "1,000 partitions over one", "/s", "single", "per_s", at_least, 0.75),
    ("", "    CPU of the broker for a record", "us", "single", "cpu_us", None, None),
    ("", "    CPU of the load for a record", "us", "single", "load_us", None, None),
    ("many_partitions_batched", "  64 in flight", "/s", "batched", "per_s", at_least, 0.5),
    ("many_partitions_cpu_us", "    CPU of the broker for a record", "us", "batched", "cpu_us",
     at_most, 2.5),
    ("", "    CPU of the load for a record", "us", "batched", "load_us", None, None),
    ("many_partitions_p50_ratio", "  5,000 a second, p50", "us", "paced", "p50_us", at_most, 1.3),
    ("many_partitions_p99_ratio", "  5,000 a second, p99", "us", "paced", "p99_us", at_most, 1.3),
    ("many_partitions_written", "  bytes written for one", "", "single", "written", at_most, 4),
    ("", "    64 in flight", "", "batched", "written", None, None),
    ("", "    5,000 a second", "", "paced", "written", None, None),
]


def lines_of(samples):
    lines = []
    for key, what, unit, load, metric, judge, limit in ROWS:
        one, many = samples["one", load, metric], samples["many", load, metric]
        is_absolute = metric == "written" or key == "many_partitions_cpu_us"
        value = median(many) / (1 if is_absolute else median(one))
        line = Line(key, what, unit, one, many, value)
        lines.append(judge(line, value, limit) if judge else line)
    lines[0].note = (
        f"floor column: one partition; bytes are per byte of a batch of {LONE_BATCH_BYTES}, "
        f"which has a record of {RECORD_BYTES}"
    )
    return lines
