"""`perf/run console`: the web console on a large cluster, and what it costs a producer."""

import random
import threading
import time
from argparse import Namespace
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit import commands, groups, messages, operations
from kit.browser import Console, browse
from kit.cluster import Cluster
from kit.procedures import command
from kit.waiting import until

from .bench import Bench, Line, at_most, median
from .machine import say
from .security import latency

HELP = """\
Opens each page of the web console in Chromium, on three nodes with 10,000 topics, 100,000
partitions and 10,000 groups. Then times a producer with and without five open consoles.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run console            about four minutes
"""
TOPIC = {"topic": "t0"}
PAGES: dict[str, tuple[str, dict[str, str]]] = {
    "overview": ("", {}), "topics": ("topics", {}), "groups": ("groups", {}),
    "cluster": ("cluster", {}), "group": ("groups/group", {"group": "g0"}),
    "search": ("topics", {"search": "99"}), "partitions": ("topics/partitions", TOPIC),
    "settings": ("topics/settings", TOPIC), "readers": ("topics/groups", TOPIC),
    "records": ("topics/records", TOPIC), "large_record": ("topics/records", {"topic": "large"}),
    "transactions": ("transactions", {}), "access": ("access", {}),
}
KEYS = [*(f"{it}_ms" for it in PAGES), "consoles_p99_ratio"]
# All pages repeat their requests within this time.
CYCLE_S = 6.3
# The milliseconds from the navigation to the first frame without a part that is loading.
SHOWN = """window.shown = new Promise(done => (function look() {
    document.querySelector("main:has(h1):not(:has([aria-busy]))")
        ? done(performance.now()) : requestAnimationFrame(look) })())"""
Requests = list[tuple[float, str]]


def populate(cluster: Cluster, count: int) -> None:
    connections = [it.connect(120) for it in cluster.nodes.values()]
    for first in range(0, count, 100):
        topics = [{"name": f"t{n}", "num_partitions": 10, "replication_factor": 3}
                  for n in range(first, first + 100)]
        created = messages.call(connections[0], "CreateTopics", 4, topics=topics, timeout_ms=60_000)
        assert not messages.errors(created), messages.errors(created)
    groups.find_coordinator_error(connections[0], "g0")
    for n in range(count):
        until(lambda n=n: not all(groups.commit(it, f"g{n}", f"t{n % 100}", n % 10, 0)
                                  for it in connections), "a coordinator commits")
    for n in range(100):
        commands.output(cluster.binary, "produce", f"t{n}", "-K:", address=cluster.address,
                        stdin="".join(f"{key}:value\n" for key in range(100)))
    command(cluster[1], "topic", "create", "large", "--config", "max.message.bytes=11000000")
    commands.output(cluster.binary, "produce", "large", "--max-message-bytes=11000000",
                    address=cluster.address, stdin="x" * 10**7)


def time_page(it: Console, name: str) -> float:
    it.open(PAGES[name][0], **PAGES[name][1])
    assert not it.page.get_by_role("alert").count(), it.page.inner_text("main")
    return float(it.page.evaluate("shown"))


def record(it: Console, name: str) -> Requests:
    time_page(it, name)
    began = it.page.evaluate("performance.now()")
    it.page.wait_for_timeout(CYCLE_S * 1000)
    entries = it.page.evaluate("performance.getEntriesByType('resource').map(it => it.toJSON())")
    return [((one["startTime"] - began) / 1000, one["name"].removeprefix(it.address))
            for one in entries if one["startTime"] > began]


def replay(cluster: Cluster, requests: Requests, done: threading.Event) -> None:
    """In place of a browser, which would compete with the nodes for the processors."""
    assert requests, "the page refreshes itself"
    began, phase = time.monotonic(), random.uniform(0, CYCLE_S)
    requests = sorted(((at + phase) % CYCLE_S, path) for at, path in requests)
    while True:
        for at, path in requests:
            if done.wait(max(0, began + at - time.monotonic())):
                return
            operations.get(cluster[1], path)
        began += CYCLE_S


def measure(bench: Bench, options: Namespace) -> list[Line]:
    times, p99 = defaultdict(list), defaultdict(list)
    with Cluster(bench.broker, Path(str(bench.work)) / "cluster") as cluster:
        populate(cluster, 100 if options.quick else 10_000)
        with browse(cluster[1].console) as it:
            it.page.add_init_script(SHOWN)
            it.open("no-such-page")
            for name in [*PAGES] * bench.rounds:
                times[name].append(time_page(it, name))
            say(f"pages: {dict(times)}")
            consoles = [record(it, name) for name in [*PAGES][:5]]
        latency(bench, "-b", cluster.address)
        for count in (0, 5, 5, 0) * bench.rounds:
            done = threading.Event()
            with ThreadPoolExecutor(5) as pool:
                running = [pool.submit(replay, cluster, it, done) for it in consoles[:count]]
                try:
                    p99[count].append(latency(bench, "-b", cluster.address)["p99_us"])
                finally:
                    done.set()
            for one in running:
                one.result()
        cluster.kill()
    line = Line("consoles_p99_ratio", "produce p99 beside five consoles", "us", p99[0], p99[5])
    return [*(at_most(Line(f"{name}_ms", name, "ms", [], own), max(own), 1000)
              for name, own in times.items()), at_most(line, median(p99[5]) / median(p99[0]), 1.1)]
