"""Durable appends: one in flight, 64 connections, the tail, large batches, and forwarding."""

from collections import defaultdict
from functools import partial

from .bench import Line, at_least, at_most, median
from .machine import CannotMeasure, say

CONNECTIONS = 64
PACED_PER_S = 2000
# One stall of the device decides the p99.9 of a window, so the sides take turns in many windows.
TAIL_PER_S = 500
TAIL_WINDOWS_PER_ROUND = 5
FORWARD_ATTEMPTS = 12
TAIL_CACHE_BYTES = 128 << 20


def appended(bench, protocol, server, *arguments):
    """The figures of a load, and what each of its records has cost."""
    figures, costs = bench.costed(server, "durable-load", protocol, *bench.window(), *arguments)
    return figures | {
        "cpu_us": costs.cpu_s * 1e6 / figures["acknowledged"],
        "written_bytes": costs.written_bytes / figures["acknowledged"],
    }


def measure_durable(bench):
    """Round by round the yardstick, then the broker: 1 connection, a fixed rate, and 64."""
    single, many, paced = defaultdict(list), defaultdict(list), defaultdict(list)
    for number in range(1, bench.rounds + 1):
        for side, start in (("floor", bench.durable_server), ("broker", bench.start_broker)):
            say(f"durable appends, round {number} of {bench.rounds}: {side}")
            with start() as server:
                target = (bench, "floor" if side == "floor" else "kafka", server)
                if side != "floor":
                    bench.open_topic(server, "floor")
                single[side].append(appended(*target))
                paced[side].append(appended(*target, "--rate", PACED_PER_S, "--in-flight", 64))
                if side == "broker":
                    # The first use of the tail cache's pages costs a sixth of this load's CPU.
                    bench.fill(server, "floor", TAIL_CACHE_BYTES)
                many[side].append(appended(*target, "--connections", CONNECTIONS))
    return [
        *compared("durable_p50_ratio", "1 KiB, one in flight, p50", "us", single, "p50_us"),
        *compared("durable_p99_ratio", "1 KiB, one in flight, p99", "us", single, "p99_us"),
        *compared("durable_64_rate_ratio", f"1 KiB, {CONNECTIONS} connections", "/s", many,
                  "rate_per_s", (at_least, 0.9)),
        *compared("", "  the same, p50", "us", many, "p50_us"),
        *compared("", "  the same, p99", "us", many, "p99_us"),
        *compared("produce_cpu_ratio", "  the same, CPU for a record", "us", many, "cpu_us",
                  (at_most, 1.2)),
        *compared("written_bytes_ratio", f"1 KiB, {PACED_PER_S:,} a second, written for one", "B",
                  paced, "written_bytes", (at_most, 1.2)),
    ]


def measure_tail(bench):
    """The slowest appends at a low fixed rate, window by window."""
    samples = defaultdict(list)
    pace = ["--rate", TAIL_PER_S, "--connections", 4, "--in-flight", 64]
    for number in range(1, bench.rounds + 1):
        say(f"the tail at a fixed rate, round {number} of {bench.rounds}")
        with bench.durable_server() as floor, bench.start_broker() as broker:
            bench.open_topic(broker, "floor")
            for _ in range(TAIL_WINDOWS_PER_ROUND):
                samples["floor"].append(bench.append("floor", floor, *pace))
                samples["broker"].append(bench.append("kafka", broker, *pace))
    return [
        *compared("durable_p99_9_ratio", f"1 KiB, {TAIL_PER_S} a second, p99.9", "us", samples,
                  "p99_9_us", (at_most, 2.0)),
        *compared("", "  the same, the slowest", "us", samples, "max_us"),
    ]


def compared(key, what, unit, samples, name, target=None):
    """A line with the ratio of medians, broker over floor."""
    floor, broker = ([sample[name] for sample in samples[side]] for side in ("floor", "broker"))
    line = Line(key, what, unit, floor, broker, median(broker) / median(floor))
    if target:
        judge, limit = target
        judge(line, line.value, limit)
    return [line]


def measure_batched(bench):
    """Batches of 1 MiB against the device's sequential direct writes, eight in flight."""
    rates = defaultdict(list)
    for number in range(1, bench.rounds + 1):
        say(f"batched produce, round {number} of {bench.rounds}")
        for kind, flags in (("plain", []), ("durable", ["--dsync"])):
            found = bench.device_rates(*flags)
            rates[kind, "allocated"].append(found["fallocated_gb_per_s"])
            rates[kind, "written"].append(found["written_gb_per_s"])
        with bench.start_broker() as broker:
            bench.open_topic(broker, "floor")
            figures = bench.append("kafka", broker, "--batch-bytes", 1 << 20, "--in-flight", 4)
            rates["broker"].append(figures["mb_per_s"] / 1000)

    def against(key, what, other, limit=None):
        line = Line(key, what, "GB/s", rates[other], rates["broker"])
        line.value = median(line.broker) / median(line.floor)
        return at_least(line, line.value, limit) if limit else line

    lines = [
        against("batched_write_ratio", "1 MiB batches, 4 in flight", ("plain", "allocated"), 0.8),
        against("batched_durable_ratio", "  each write durable", ("durable", "allocated"), 0.85),
        against("", "  written blocks", ("plain", "written")),
        against("batched_written_ratio", "  written blocks, each write durable",
                ("durable", "written"), 0.9),
    ]
    lines[0].note = "floor column: the device, into allocated blocks as ours, and never flushed"
    return lines


def measure_forwarded(bench):
    """One connection on core 0: a partition of core 0 against a partition of core 1.

    Which core owns what is not assumed: a run that moved bytes between cores was forwarded, and
    the core that counted its requests is the one its connection lives on.
    """
    local, forwarded = [], []
    with bench.start_broker(cores=2, settings=["steering=false"]) as broker:
        bench.create_topic(broker, "floor", partitions=2)
        for number in range(1, bench.rounds + 1):
            say(f"forwarding between cores, round {number} of {bench.rounds}")
            pair = forwarding_pair(bench, broker)
            local.append(pair[False])
            forwarded.append(pair[True])
    line = Line("forwarded_p50_ratio", "forwarded against local, p50", "us", local, forwarded)
    line.note = "floor column: the broker, not forwarded"
    return [at_most(line, median(forwarded) / median(local), 1.2)]


def forwarding_pair(bench, broker):
    """One local and one forwarded p50 of connections on core 0.

    The broker deals new connections to its cores in turn, so both kinds turn up after a few runs.
    """
    def run(partition):
        # Each repetition for noise is another connection: the counters are those of one.
        before = broker.counters()
        flags = [*bench.window(), "--partition", partition]
        load = bench.load("durable-load", "kafka", broker, *flags)
        return load.result(), before, broker.counters()

    pair = {}
    for attempt in range(FORWARD_ATTEMPTS):
        figures, before, after = bench.quietly(broker, partial(run, attempt // 2 % 2))
        forwarded = moved(before, after, "forwarded_bytes") > 0
        if busiest_core(before, after) == 0:
            pair.setdefault(forwarded, figures["p50_us"])
        if len(pair) == 2:
            return pair
    raise CannotMeasure(
        f"{FORWARD_ATTEMPTS} connections brought no pair of a local and a forwarded partition "
        "on core 0; does the broker deal connections to its cores in turn, and is "
        "steering=false heeded?"
    )


def moved(before, after, name):
    """How much a counter, summed over the cores, has grown."""
    return sum(core[name] for core in after) - sum(core[name] for core in before)


def busiest_core(before, after):
    """The core that counted most requests in between."""
    grown = {core["core"]: core["requests"] for core in after}
    for core in before:
        grown[core["core"]] -= core["requests"]
    return max(grown, key=grown.get)
