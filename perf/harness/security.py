"""`perf/run security`: the cost of TLS, and a producer beside logins and beside a flood."""

import json
import os
import time
from argparse import Namespace
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kit import commands
from kit.messages import call, values
from kit.secure import PASSWORD, SecureCluster, SecureNode, Site

from . import kafka
from .bench import Bench, Line, at_least, at_most, median
from .load_generator import FETCH, PRODUCE, series_of
from .machine import say, yield_to_others

HELP = """\
Measures TLS against plaintext and against Apache Kafka, a producer beside 1,000 logins a second
and beside a flood, and the accuracy of quotas. docs/internals/methods.md has the method.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run security            three rounds: about five minutes
  perf/run security --quick    a smoke test
"""
KEYS = [
    "tls_produce_p50_ratio", "tls_consume_per_cpu_ratio", "logins_p999_ratio", "flood_p999_ratio",
    "quota_error_percent", "elections", "logins_per_s",
]
LOGINS_PER_S, QUOTA_BYTES, QUOTA_S = 1000, 5_000_000, 10
# A flood first spends the ten seconds of quota that it has saved up, at full speed.
BURST_S = 4
Samples = dict[str, list[float]]


def load(bench: Bench, kind: str, *flags: object) -> Any:
    report = commands.output(
        bench.broker, "bench", kind, "--json", "--quiet", "--first-core", bench.cores.client,
        *flags, limit_s=300)
    return series_of(json.loads(report), PRODUCE if kind == "produce" else FETCH)


def latency(bench: Bench, *reach: object) -> Any:
    return load(bench, "produce", "--topic=live", "--rate=2000", *bench.window(), *reach)["latency"]


def consumed_per_cpu(bench: Bench, server: Any, *reach: object) -> list[float]:
    """In MB per CPU second of the server. The first run fills the topic and warms up."""
    flags = ("--topic=old", "--fill-mb", bench.fill_bytes >> 20, "--warm-up-seconds=0", *reach)
    load(bench, "consume", *flags, "--seconds", 3 * bench.seconds)
    found = []
    for _ in range(bench.rounds):
        ticks = server.cpu_ticks()
        consumed = load(bench, "consume", *flags, "--seconds", bench.seconds / 2)["bytes"]
        found.append(consumed / 1e6 * os.sysconf("SC_CLK_TCK") / (server.cpu_ticks() - ticks))
    return found


def add_user(site: Site) -> None:
    site.create_user("app")
    site.allow("app", "all", "--topic=*")
    settings = site.settings | {"sasl.username": "app", "sasl.password": PASSWORD}
    (site.directory / "app").write_text("".join(f"{it}={settings[it]}\n" for it in settings))


def add_limited_user(site: Site) -> None:
    add_user(site)
    quotas = (f"{it}_byte_rate={QUOTA_BYTES}" for it in ("producer", "consumer"))
    site.admin("quota", "set", "--user=app", *quotas)


def flood(bench: Bench, site: Site, kind: str) -> float:
    """Returns by how many percent the rate differs from the quota."""
    flags = ["--topic=old", "--fill-mb=1"] if kind == "consume" else [
        "--topic=flood", "--closed-loop", "--in-flight=64", "--connections=4"]
    series = load(
        bench, kind, *flags, "--seconds", QUOTA_S, "--warm-up-seconds", BURST_S,
        "--command-config", site.directory / "app")
    return float(abs(series["bytes_per_s"] / QUOTA_BYTES - 1) * 100)


def storm(bench: Bench, site: Site) -> float:
    """Returns the logins per second."""
    return float(commands.output(
        bench.floor, "login-load", "--connect", site.address, "--authority", site.authority,
        "--user=app", "--rate", LOGINS_PER_S, "--seconds", int(bench.seconds) + 2, stdin=PASSWORD))


def one_round(bench: Bench, site: Site, found: Samples) -> None:
    admin = ("--command-config", site.properties)
    found["plain"].append(latency(bench, "-b", f"127.0.0.1:{site.port + 2}")["p50_us"])
    quiet = latency(bench, *admin)
    found["tls"].append(quiet["p50_us"])
    found["quiet"].append(quiet["p99_9_us"])
    with ThreadPoolExecutor(initializer=yield_to_others) as pool:
        rate = pool.submit(storm, bench, site)
        found["logins"].append(latency(bench, *admin)["p99_9_us"])
        found["rate"].append(rate.result())
        error = pool.submit(flood, bench, site, "produce")
        time.sleep(BURST_S)
        found["flood"].append(latency(bench, *admin)["p99_9_us"])
    found["error"].append(error.result())
    say(str({name: round(it[-1], 1) for name, it in found.items()}))


def elections(bench: Bench, directory: Path) -> int:
    """On three nodes, under both disturbances at once."""
    binary = Path(str(bench.broker))
    with SecureCluster(binary, directory) as cluster, cluster.site.log_in() as admin:
        add_limited_user(cluster.site)
        cluster.site.admin("topic", "create", "flood", "-p", 6)

        def epochs() -> int:
            responses = [call(admin, "Metadata", 9), call(admin, "DescribeQuorum", 0)]
            return int(sum(values(responses, "leader_epoch")))

        before = epochs()
        with ThreadPoolExecutor() as pool:
            rate = pool.submit(storm, bench, cluster.site)
            flood(bench, cluster.site, "produce")
        say(f"three nodes: {rate.result():.0f} logins/s")
        return epochs() - before


def measure(bench: Bench, _options: Namespace) -> list[Line]:
    kafka.fetch()
    bench.serve_where_the_disk_interrupts()
    work, found = Path(str(bench.work)), defaultdict[str, list[float]](list)
    site = Site(Path(str(bench.broker)), work / "site")
    sets = [*site.listener("PLAINTEXT"), f"first_core={bench.cores.server}", f"idle={bench.idle}"]
    with SecureNode(site, sets, cores=1) as node:
        add_limited_user(site)
        site.allow("ANONYMOUS", "all", "--topic=*")
        for _ in range(bench.rounds):
            one_round(bench, site, found)
        found["ours"] = consumed_per_cpu(bench, node, "--command-config", site.properties)
        found["error"].append(flood(bench, site, "consume"))
    with kafka.new_node(work / "kafka", {bench.cores.server}, site=site) as peer:
        reach = ("-b", site.address, "--command-config", site.tls_properties())
        found["theirs"] = consumed_per_cpu(bench, peer, *reach)
    tls, consume, logins, flooded = (
        Line(key, what, unit, found[base], found[own], median(found[own]) / median(found[base]))
        for key, what, unit, base, own in (
            (KEYS[0], "produce p50 under TLS, against plaintext", "us", "plain", "tls"),
            (KEYS[1], "consumed per CPU second, against Kafka", "MB", "theirs", "ours"),
            (KEYS[2], "p99.9 beside logins", "us", "quiet", "logins"),
            (KEYS[3], "p99.9 beside a flood with a quota", "us", "quiet", "flood"),
        )
    )
    rate = Line(KEYS[6], "logins that the load has achieved", "/s", [], found["rate"])
    errors, count = found["error"], elections(bench, work / "cluster")
    return [
        at_most(tls, tls.value, 1.15), at_least(consume, consume.value, 2.5),
        at_most(logins, logins.value, 1.5), at_most(flooded, flooded.value, 1.5),
        at_least(rate, median(rate.broker), 0.95 * LOGINS_PER_S),
        at_most(Line(KEYS[4], "deviation from a quota", "%", [], errors), max(errors), 5),
        at_most(Line(KEYS[5], "elections on three nodes", "", [], [count]), count, 0),
    ]
