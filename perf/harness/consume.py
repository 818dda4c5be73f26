"""Reading: the hot tail, and cold segments against plain sendfile."""

from collections import defaultdict
from functools import partial

from kit.machine import drop_page_cache

from .bench import Line, at_least, at_most, median
from .durable import compared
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
        with bench.sendfile_server() as server:
            # The same amount over and over, so that both sides are equally kind to the caches.
            fetch("floor", "floor", server, "--file-bytes", HOT_BYTES)
        for side, start in bench.brokers().items():
            with start() as broker:
                topic = f"hot-{number}"
                bench.open_topic(broker, topic)
                bench.fill(broker, topic, HOT_BYTES)
                fetch(side, "kafka", broker, "--topic", topic)
    rates = compared("hot_consume_gbps", "hot consume, 1 MiB a fetch", "GB/s", samples, "gb_per_s")
    rates[0].note = "absolute; floor column: sendfile, pages cached"
    at_least(rates[0], median(rates[0].broker), 2.5)
    what = "  the same, CPU for a GB"
    return rates + compared("consume_cpu_ratio", what, "ms", samples, "cpu_ms", (at_most, 1.25))


def measure_cold(bench):
    """Reads a log once with nothing cached, against a sendfile of an equally cold file."""
    rates = {"floor": [], "broker": []}
    warm = {"floor": [], "broker": []}
    say("writing the log that is read cold")
    with bench.start_broker() as broker:
        bench.create_topic(broker, "cold")
        bench.fill(broker, "cold", bench.fill_bytes)
    for number in range(1, bench.rounds * COLD_PAIRS_PER_ROUND + 1):
        say(f"cold consume, pair {number} of {bench.rounds * COLD_PAIRS_PER_ROUND}")
        with bench.sendfile_server() as server:
            arguments = ["--file-bytes", bench.fill_bytes]
            drop = partial(drop_page_cache, bench.work / "sendfile-floor")
            rates["floor"].append(read(bench, "floor", server, arguments, drop))
            warm["floor"].append(read(bench, "floor", server, arguments))
        # A restarted broker has an empty tail cache.
        with bench.start_broker(fresh=False) as broker:
            arguments = ["--topic", "cold"]
            drop = partial(drop_page_cache, bench.data_dir)
            rates["broker"].append(read(bench, "kafka", broker, arguments, drop))
            warm["broker"].append(read(bench, "kafka", broker, arguments))
    line = Line("cold_consume_ratio", "cold consume, 1 MiB a fetch", "GB/s", **rates)
    at_least(line, median(rates["broker"]) / median(rates["floor"]), 0.80)
    second = Line("", "  again, pages cached", "GB/s", **warm)
    second.value = median(warm["broker"]) / median(warm["floor"])
    return [line, second]


def read(bench, protocol, server, arguments, prepare=lambda: None):
    """GB/s of reading everything once."""
    return bench.fetch(protocol, server, *arguments, prepare=prepare)["gb_per_s"]
