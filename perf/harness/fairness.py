"""`perf/run fairness`: a producer beside a user who holds all that it can get."""

import time
from argparse import Namespace
from pathlib import Path

from kit import greedy_user
from kit.greedy_user import used_share
from kit.secure import SecureNode, Site
from kit.waiting import until

from .bench import Bench, Line, at_least, at_most, median
from .machine import check_descriptors, say
from .security import add_user, load

HELP = """\
Measures a producer of 1 MB batches beside a user without rights who holds every connection,
stalls large requests on them, and leaves responses unread. The node has its default limits.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run fairness            three rounds: about 90 s
  perf/run fairness --quick    a smoke test with 1,000 connections
"""
KEYS = ["greedy_p99_ratio", "greedy_connections", "greedy_memory_percent", "deletion_s"]
FRAME_BYTES_MAX, DESCRIPTORS = 100 << 20, 16_000
BATCHES_PER_S = 50


def p99_us(bench: Bench, site: Site, seconds: float) -> float:
    series = load(
        bench, "produce", "--topic=live", "--rate", BATCHES_PER_S, "--record-bytes=999000",
        "--seconds", seconds, "--warm-up-seconds=0.5", "--command-config", site.directory / "app")
    say(f"p50 {series['latency']['p50_us']:.0f} us, p99 {series['latency']['p99_us']:.0f} us")
    return float(series["latency"]["p99_us"])


def measure(bench: Bench, options: Namespace) -> list[Line]:
    check_descriptors(DESCRIPTORS)
    bench.serve_where_the_disk_interrupts()
    site = Site(Path(str(bench.broker)), Path(str(bench.work)) / "site")
    sets = [f"first_core={bench.cores.server}", f"idle={bench.idle}"]
    sets += ["connections_max=1000"] if options.quick else []
    seconds = 2 if options.quick else 8
    with SecureNode(site, [*sets, *site.listener("SASL_PLAINTEXT")], cores=1) as node:
        add_user(site)
        # Fills the tail cache.
        p99_us(bench, site, 3)
        quiet = [p99_us(bench, site, seconds) for _ in range(bench.rounds - 1)]
        with greedy_user.holding_everything(site, FRAME_BYTES_MAX) as connections:
            say(f"the other user holds {connections} connections")
            until(lambda: used_share(site, node, "receive_buffer_bytes") > 0.9, "full memory")
            beside, memory = [], []
            for _ in range(bench.rounds):
                beside.append(p99_us(bench, site, seconds))
                memory.append(100 * used_share(site, node, "receive_buffer_bytes"))
            began = time.monotonic()
            site.admin("user", "delete", greedy_user.USER, "--yes")
            until(lambda: used_share(site, node, "connections") < 0.002, "its connections end")
            deletion_s = time.monotonic() - began
        quiet.append(p99_us(bench, site, seconds))
    latency = Line(KEYS[0], "p99 of 1 MB batches beside it, against quiet", "us", quiet, beside)
    return [
        at_most(latency, median(beside) / median(quiet), 1.5),
        Line(KEYS[1], "connections that the user holds", "", [], [connections], connections),
        at_least(Line(KEYS[2], "receive memory that it holds", "%", [], memory), min(memory), 85),
        Line(KEYS[3], "deleting it and its connections", "s", [], [deletion_s], deletion_s),
    ]
