"""`perf/run stock-producer`: Kafka's ProducerPerformance against Highwater and Apache Kafka."""

import json
import os
import random
import re
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kit import commands
from kit.apache_kafka import SCRIPT
from kit.cluster import Cluster
from kit.kafka_cluster import KafkaCluster
from kit.secure import Site

from . import kafka
from .bench import Bench, Line, median
from .load_generator import PRODUCE, series_of
from .machine import CannotMeasure, say
from .processes import ended_ticks

HELP = """\
Runs Kafka's ProducerPerformance against Highwater and an Apache Kafka that does not sync, in turn:
standalone, with TLS, and on three nodes. docs/internals/methods.md has the method.
The tool uses most of the CPU, so nothing has a target; see `perf/run replay` and `perf/run tail`.

examples:
  perf/run stock-producer            three rounds: about ten minutes
  perf/run stock-producer --quick    a smoke test
"""


@dataclass(frozen=True)
class Workload:
    name: str
    records: int
    # 0 stands for JSON.
    record_bytes: int
    settings: tuple[str, ...]


BATCHED = ("linger.ms=5", "batch.size=131072")
LARGE = Workload("1k", 500_000, 1024, BATCHED)
LZ4 = Workload("lz4", 1_000_000, 0, (*BATCHED, "compression.type=lz4"))
ZSTD = Workload("zstd", 1_000_000, 0, (*BATCHED, "compression.type=zstd"))
STANDALONE = (
    Workload("default", 300_000, 1024, ()), LARGE, Workload("100", 2_000_000, 100, BATCHED),
    LZ4, ZSTD,
)
TLS = replace(LARGE, name="tls", records=300_000)
REPLICATED = (
    replace(LARGE, name="replicated_1k", records=300_000),
    replace(LZ4, name="replicated_lz4"),
)
FIGURES = {"rate": "/s", "p99": "ms", "broker_cpu": "s", "client_cpu": "s", "light_rate": "/s"}
KEYS = [f"{it.name}_{name}_ratio" for it in (*STANDALONE, TLS, *REPLICATED) for name in FIGURES]
RESULT = re.compile(r"(\d+) records sent, ([\d.]+) records/sec.* (\d+) ms 99th")
DELETES_AT_ONCE = "log.segment.delete.delay.ms=100\nlog.initial.task.delay.ms=100\n"


def write_payloads(path: Path) -> None:
    chance = random.Random(1)
    trades = ({
        "id": chance.randbytes(16).hex(), "symbol": f"SYM{chance.randrange(500)}",
        "side": chance.choice(("buy", "sell")), "time": 1_700_000_000_000 + index,
        "fills": [{"price": chance.randrange(10**5) / 100, "size": chance.randrange(1000)}
                  for _ in range(4)],
    } for index in range(20_000))
    path.write_text("\n".join(map(json.dumps, trades)))


def light_rate(bench: Bench, load: Workload, topic: str, *reach: object) -> float:
    """Similar records from `highwater bench`, which needs far less CPU than the JVM."""
    settings = dict(it.split("=") for it in load.settings)
    payload = "--payload=random" if load.record_bytes else f"--payload=file:{bench.work}/payloads"
    record_bytes = load.record_bytes or 240
    batch_bytes = int(settings.get("batch.size", 16384))
    in_flight = 2 * 16 * batch_bytes // record_bytes
    report = commands.output(
        bench.broker, "bench", "produce", "--json", "--quiet", "--topic", topic, payload,
        "-z", settings.get("compression.type", "none"), "--batch-bytes-max", batch_bytes,
        "--closed-loop", "--in-flight", in_flight, "--spread=round-robin", "--seconds=1.5",
        "--warm-up-seconds=0.3", "--record-bytes", record_bytes, "-b", *reach)
    return float(series_of(json.loads(report), PRODUCE)["records_per_s"])


def run(bench: Bench, load: Workload, nodes: Sequence[Any], *reach: object) -> dict[str, float]:
    """One process of the tool, on a new topic. `reach` is the address, and further flags."""
    topic, address = f"{load.name}-{os.urandom(4).hex()}", nodes[0].address
    commands.output(bench.broker, "topic", "create", topic, "-p", 16, address=address)
    payload = ("--record-size", load.record_bytes) if load.record_bytes else (
        "--payload-file", f"{bench.work}/payloads")
    os.sync()
    ticks = sum(it.cpu_ticks() for it in nodes), ended_ticks()
    text = commands.output(
        SCRIPT, "java", "org.apache.kafka.tools.ProducerPerformance", "--topic", topic, *payload,
        "--num-records", load.records, "--throughput=-1", "--bootstrap-server",
        *(reach or [address]), "--command-property", "acks=all", *load.settings, limit_s=300)
    if not (result := RESULT.search(text)) or int(result[1]) != load.records:
        raise CannotMeasure(f"ProducerPerformance has not sent all records: {text[-500:]}")
    per_s = os.sysconf("SC_CLK_TCK")
    figures = {
        "rate": float(result[2]), "p99": float(result[3]),
        "broker_cpu": (sum(it.cpu_ticks() for it in nodes) - ticks[0]) / per_s,
        "client_cpu": (ended_ticks() - ticks[1]) / per_s,
    }
    figures["light_rate"] = light_rate(bench, load, topic, *(reach or [address]))
    commands.output(bench.broker, "topic", "delete", topic, "--yes", address=address)
    say(f"{load.name}, {nodes[0].NAME}: {figures}")
    return figures


def compare(bench: Bench, load: Workload, is_quick: bool, *sides: Sequence[Any]) -> list[Line]:
    """`sides` are the last arguments of `run`, for Kafka and for Highwater."""
    sized = replace(load, records=load.records // 20) if is_quick else load
    # Kafka's JIT compiler needs longest for its first workload.
    for _ in range(3 if load == STANDALONE[0] else 1):
        run(bench, sized, *sides[0])
    rounds = [[run(bench, sized, *side) for side in sides] for _ in range(bench.rounds)]
    lines = []
    for name, unit in FIGURES.items():
        theirs, ours = ([it[side][name] for it in rounds] for side in (0, 1))
        ratio = median(ours) / median(theirs)
        line = Line(f"{load.name}_{name}_ratio", f"{load.name}: {name}", unit, theirs, ours, ratio)
        lines.append(line)
    return lines


def measure(bench: Bench, options: Namespace) -> list[Line]:
    kafka.fetch()
    work, lines = Path(str(bench.work)), []
    write_payloads(work / "payloads")
    site = Site(Path(str(bench.broker)), work / "site")
    keys = (f"tls_{it}_file={site.directory}/node-1/server.pem" for it in ("cert", "key"))
    sets, tls = ["delete_retention_hours=0"], ("--command-config", site.tls_properties())
    with (
        kafka.new_node(work / "kafka", {0, 1}, DELETES_AT_ONCE, site) as peer,
        bench.start_broker(2, settings=[*sets, *site.listener("SSL", *keys)]) as node,
    ):
        for load in STANDALONE:
            lines += compare(bench, load, options.quick, [[peer]], [[node]])
        ours = [[node], f"127.0.0.1:{site.port + 2}", *tls]
        lines += compare(bench, TLS, options.quick, [[peer], site.address, *tls], ours)
    with (
        KafkaCluster(work / "peers", properties=DELETES_AT_ONCE) as peers,
        Cluster(bench.broker, work / "own", sets=sets) as cluster,
    ):
        for load in REPLICATED:
            sides = ([list(it.nodes.values())] for it in (peers, cluster))
            lines += compare(bench, load, options.quick, *sides)
    return lines
