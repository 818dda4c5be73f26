"""Reading: the hot tail, and cold segments against plain sendfile."""

from collections import defaultdict
from functools import partial

from kit.machine import drop_page_cache

from .bench import at_least, at_most, median
from .durable import compared
from .isolation import NO_READ_CACHE
from .machine import say

# Small enough for any tail cache, large enough not to be one response.
HOT_BYTES = 16 << 20
HOT_WARM_UP_S = 0.5
# A cold read is over in half a second and depends on what the device (or the host below it) has in
# its own cache; many short alternating pairs even that out.
COLD_PAIRS_PER_ROUND = 4


def measure_hot(bench):
    """Fetches what was just produced, over and over, beside a sendfile of cached pages."""
    samples = defaultdict(list)

    def fetch(side, protocol, server, *arguments):
        window = ["--seconds", bench.seconds, "--warm-up-seconds", HOT_WARM_UP_S]
        figures, costs = bench.costed(server, "fetch-load", protocol, *window, *arguments)
        gigabytes = figures["gb_per_s"] * (bench.seconds + HOT_WARM_UP_S)
        samples[side].append(figures | {"cpu_ms": costs.cpu_s * 1000 / gigabytes})

    for number in range(1, bench.rounds + 1):
        say(f"hot consume, round {number} of {bench.rounds}")
        for side, flags in (("floor", []), ("memory", ["--from-memory"])):
            with bench.sendfile_server(*flags) as server:
                # The same amount over and over, so that all sides are equally kind to the caches.
                fetch(side, "floor", server, "--file-bytes", HOT_BYTES)
        with bench.start_broker() as broker:
            bench.open_topic(broker, "hot")
            bench.fill(broker, "hot", HOT_BYTES)
            fetch("broker", "kafka", broker, "--topic", "hot")
    rates = compared("hot_consume_gbps", "hot consume, 1 MiB a fetch", "GB/s", samples, "gb_per_s")
    rates[0].note = "absolute; floor column: sendfile, pages cached"
    at_least(rates[0], median(rates[0].broker), 2.5)
    copying = {"floor": samples["memory"], "broker": samples["broker"]}
    return [
        *rates,
        *compared("consume_cpu_ratio", "  the same, CPU for a GB", "ms", samples, "cpu_ms",
                  (at_most, 1.25)),
        *compared("", "  the floor from memory, as ours", "ms", copying, "cpu_ms"),
    ]


def measure_cold(bench):
    """Reads a log with nothing cached, against a sendfile of an equally cold file.

    The first reader after a start has every byte checked, by direct I/O, which caches no page. The
    broker has no read cache, so the second is read from the disk into the page cache, and the third
    finds it there. The broker verifies the pages of these two before it sends them.
    """
    first, second, cached = defaultdict(list), defaultdict(list), defaultdict(list)
    direct = []

    def read(side, protocol, server, arguments, files):
        drop = partial(drop_page_cache, files)
        # A second attempt on the same broker would not be a first read.
        for samples, repeats in ((first, False), (second, True)):
            figures, costs = bench.costed(
                server, "fetch-load", protocol, *arguments, prepare=drop, repeats=repeats
            )
            samples[side].append(figures | {"busy": 100 * costs.cpu_s / figures["seconds"]})
        figures, costs = bench.costed(server, "fetch-load", protocol, *arguments)
        cached[side].append(figures | {"cpu_ms": costs.cpu_s * 1000 / (bench.fill_bytes / 1e9)})

    say("writing the log that is read cold")
    with bench.start_broker() as broker:
        bench.create_topic(broker, "cold")
        bench.fill(broker, "cold", bench.fill_bytes)
    for number in range(1, bench.rounds * COLD_PAIRS_PER_ROUND + 1):
        say(f"cold consume, pair {number} of {bench.rounds * COLD_PAIRS_PER_ROUND}")
        with bench.sendfile_server() as server:
            arguments = ["--file-bytes", bench.fill_bytes]
            read("floor", "floor", server, arguments, bench.work / "sendfile-floor")
        direct.append({"gb_per_s": bench.device_rates()["read_gb_per_s"]})
        # A restarted broker has an empty tail cache, and has checked nothing.
        with bench.start_broker(fresh=False, settings=NO_READ_CACHE) as broker:
            read("broker", "kafka", broker, ["--topic", "cold"], bench.data_dir)
    return [
        *compared("cold_consume_ratio", "cold consume, 1 MiB a fetch", "GB/s", first, "gb_per_s",
                  (at_least, 0.8)),
        *compared("", "  the same, how busy the server's core is", "%", first, "busy"),
        *compared("cold_direct_ratio", "  the same, over direct reads", "GB/s",
                  first | {"floor": direct}, "gb_per_s", (at_least, 0.8)),
        *compared("", "  again, through a cold page cache", "GB/s", second, "gb_per_s"),
        *compared("", "  the same, how busy the server's core is", "%", second, "busy"),
        *compared("", "  again, pages cached", "GB/s", cached, "gb_per_s"),
        *compared("", "  the same, CPU for a GB", "ms", cached, "cpu_ms"),
    ]
