"""`perf/run bucket-links`: uploads on slow and throttled links, and reads of a quiet history."""

import http.client
import itertools
import time
from argparse import Namespace
from collections.abc import Sequence

from kit import commands, machine
from kit.mock_store import SLOW_DOWN, MockStore, Request, Response, RoundTrips, mock_store
from kit.procedures import command
from kit.quiet_history import History, heads
from kit.waiting import until

from .bench import Bench, Line, at_least, at_most, median
from .machine import say
from .tiering import MB, TIERED, described

HELP = """\
Measures tiered storage on a mock of S3 that limits, delays and rejects requests. It needs root.
docs/internals/methods.md has the method.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run bucket-links                about twelve minutes
  perf/run bucket-links --quick        a smoke test
"""
# Bytes per second, and the MiB that are uploaded.
LINKS = {500_000: 96, 5_000_000: 192, 50_000_000: 1024}
# The percentage of requests that get 503, and the share of the rate that has to remain.
THROTTLED = {2: 0.9, 10: 0.6}
KEYS = [*(f"link_{rate}_ratio" for rate in LINKS), *(f"throttled_{it}_ratio" for it in THROTTLED),
        "quiet_objects_per_trip", "quiet_memory_ratio"]
DELAY_S = 0.03


def link_rate(store: MockStore) -> float:
    """MB/s of one plain request that takes two seconds."""
    body = bytes(int(2 * store.bytes_per_s))
    link = http.client.HTTPConnection("127.0.0.1", store.server_port)
    began = time.monotonic()
    link.request("PUT", "/tier/plain", body)
    link.getresponse().close()
    return len(body) / MB / (time.monotonic() - began)


def upload_rate(
    bench: Bench, store: MockStore, mib: int, percent: int = 0, sets: Sequence[str] = ()
) -> float:
    """MB/s from enabling tiered storage until the head has all records."""
    # Each kind of request has its own count, so that all rounds reject the same share of objects.
    counts = {is_large: itertools.count(1) for is_large in (False, True)}

    def disturb(request: Request) -> Response | None:
        time.sleep(DELAY_S)
        number = next(counts[len(request.body) > MB])
        return SLOW_DOWN if percent and number % (100 // percent) == 0 else None

    store.objects.clear()
    store.intercept = disturb
    with bench.start_broker(settings=[*store.settings(), *sets]) as server:
        # The cluster claims the bucket before the clock starts.
        command(server, "topic", "create", "first", f"--config={TIERED[0]}")
        until(lambda: heads(store), "the claim", 60)
        bench.create_topic(server, "bulk")
        bench.fill(server, "bulk", mib << 20)
        log = described(server, "bulk")

        began = time.monotonic()
        command(server, "config", "set", "bulk", TIERED[0])
        until(lambda: described(server, "bulk")["tier"]["uploaded_end"] == log["high_water_mark"],
              "the upload", 600, 0.2)
        rate = float(log["size_bytes"] / MB / (time.monotonic() - began))
    say(f"{rate:.2f} of {store.bytes_per_s / MB} MB/s, with 503 on {percent}%")
    return rate


def uploads(bench: Bench, store: MockStore, divisor: int) -> list[Line]:
    lines = []
    for store.bytes_per_s, mib in LINKS.items():
        plain, ours = link_rate(store), upload_rate(bench, store, mib // divisor)
        what = f"uploads, against a link of {store.bytes_per_s / MB:g} MB/s"
        line = Line(f"link_{store.bytes_per_s}_ratio", what, "MB/s", [plain], [ours])
        lines.append(at_least(line, ours / plain, 0.8))

    # Small objects make enough requests for 2% to hit some of them.
    rates: dict[int, list[float]] = {percent: [] for percent in (0, *THROTTLED)}
    for _ in range(bench.rounds):
        for percent, found in rates.items():
            sets = ["tier_object_bytes=5MiB"]
            found.append(upload_rate(bench, store, 512 // divisor, percent, sets))
    for percent, target in THROTTLED.items():
        what = f"uploads with 503 on {percent}%, against none"
        line = Line(f"throttled_{percent}_ratio", what, "MB/s", rates[0], rates[percent])
        lines.append(at_least(line, median(rates[percent]) / median(rates[0]), target))
    return lines


def read_history(bench: Bench, store: MockStore, count: int) -> tuple[int, float]:
    """The round trips in series of one consumer, and the node's peak memory in MB."""
    store.objects.clear()
    store.intercept = lambda _: None
    with bench.start_broker(settings=store.settings()) as server:
        command(server, "topic", "create", "quiet", *(f"--config={it}" for it in TIERED))
        until(lambda: heads(store), "a head")
    History(store).fill(count)

    with bench.start_broker(fresh=False, settings=store.settings()) as server:
        until(lambda: (described(server, "quiet")["tier"] or {}).get("local_start") == count,
              "the log continues at the bucket's end")
        store.intercept = trips = RoundTrips(DELAY_S)
        began = time.monotonic()
        text = commands.output(bench.broker, "consume", "quiet", "--from-beginning",
                               "--exit-at-end", address=server.address, limit_s=1800)
        assert text.split() == list(map(str, range(count)))
        say(f"{count} objects: {trips.count} round trips, {time.monotonic() - began:.1f} s")
        return trips.count, server.resident_bytes_max() / MB


def quiet_history(bench: Bench, store: MockStore, count: int) -> list[Line]:
    trips, memory = read_history(bench, store, count)
    _, more_memory = read_history(bench, store, 10 * count)
    speed = Line(KEYS[-2], "small objects, against round trips in series", "", [trips], [count])
    growth = Line(KEYS[-1], "peak memory for ten times as many", "MB", [memory], [more_memory])
    return [at_least(speed, count / trips, 20), at_most(growth, more_memory / memory, 1)]


def measure(bench: Bench, options: Namespace) -> list[Line]:
    divisor = 10 if options.quick else 1
    with machine.directory("bucket") as path, mock_store(path) as store:
        return [*quiet_history(bench, store, 10_000 // divisor), *uploads(bench, store, divisor)]
