"""The commands of `perf/run`."""

import argparse
import shutil
import sys
from pathlib import Path

from kit.binary import existing, target_dir

from . import (
    bucket_links, builds, client, cluster_command, compaction, console, consume, cutover, durable,
    fairness, footprint, generator, isolation, kerberos, many_partitions, mirrors, omission, pace,
    page_commands, pipes, polling, queues, readers, report, security, stock_producer, tiering,
    transactions,
)
from .bench import Bench
from .machine import CannotMeasure, Noise, build, check_cores, check_descriptors, say

SUITES = {
    "readers": (readers, "consumers that catch up or follow a topic, beside Apache Kafka"),
    "compaction": (compaction, "passes of log compaction, beside Apache Kafka"),
    "cutover": (cutover, "what a mirror costs at scale, beside another build"),
    "mirrors": (mirrors, "a mirror of Apache Kafka, beside MirrorMaker 2"),
    "generator": (generator, "the cost of `highwater bench`, beside other load generators"),
    "pace": (pace, "the precision and memory of `bench replay`"),
    "pipes": (pipes, "JSON in `consume` and `produce`, beside kcat"),
    "queues": (queues, "a share group, beside Apache Kafka"),
    "tiering": (tiering, "uploads, reads and moves with a bucket"),
    "bucket-links": (bucket_links, "slow and throttled links to a bucket, and small objects"),
    "transactions": (transactions, "commits and large groups, beside Apache Kafka"),
    "stock-producer": (stock_producer, "Kafka's ProducerPerformance, beside Apache Kafka"),
    "client": (client, "the Rust client, beside librdkafka"),
    "polling": (polling, "the polling client, beside librdkafka and Aeron Archive"),
    "console": (console, "the web console on a large cluster"),
    "kerberos": (kerberos, "a producer beside Kerberos logins"),
    "security": (security, "TLS, logins and quotas, beside Apache Kafka"),
    "fairness": (fairness, "a producer beside a user who holds all connections and memory"),
}
MEASURES = {
    "durable": durable.measure_durable,
    "tail": durable.measure_tail,
    "batched": durable.measure_batched,
    "many": many_partitions.measure_many,
    "hot": consume.measure_hot,
    "cold": consume.measure_cold,
    "allocations": footprint.measure_allocations,
    "partitions": footprint.measure_partitions,
    "forwarded": durable.measure_forwarded,
}

FLOOR_HELP = """\
Holds the broker against raw programs that do the same work without being a broker.

Yardstick and broker run alternately on this machine, the server pinned to core 0 and the client
to core 1; each line shows medians, the range over the rounds, and whether its target is met.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run floor                          everything, three rounds: about ten minutes
  perf/run floor --quick                  everything once or twice, short: about two minutes
  perf/run floor --only durable --rounds 5
  perf/run floor --json > floor.json      exactly one JSON object; progress is on stderr
"""


ISOLATION_HELP = """\
Measures how much of a storm a producer feels.

Durable produce of single records, an open loop at a fixed rate, is timed alone, alone with as many
descriptors open on the machine as the storm opens, and beside 10,000 idle connections and 100
consumers that read a log from the disk; the broker runs on core 0, everything else on core 1. The
broker's resident memory in the storm is held against its budget.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run isolation                      five rounds: about seven minutes
  perf/run isolation --quick              a smoke test
  perf/run isolation --rate 5000 --rounds 9
  perf/run isolation --json > isolation.json
"""
# Descriptors that are no connections, on either side.
DESCRIPTORS_BESIDE = 500
ROUNDS = 3


def parse(arguments):
    """Reads the command line; argparse answers --help and mistakes."""
    parser = argparse.ArgumentParser(prog="perf/run", description="Performance measurements.")
    commands = parser.add_subparsers(dest="command", required=True)
    floor = commands.add_parser(
        "floor",
        help="hold the broker against the machine's raw limits",
        description=FLOOR_HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    floor.add_argument("--only", nargs="+", choices=MEASURES, metavar="NAME",
                       help="measure only these: " + ", ".join(MEASURES))
    floor.add_argument("--seconds", type=float, help="of each window (default 5)")
    isolated = commands.add_parser(
        "isolation",
        help="time a producer beside idle connections and cold consumers",
        description=ISOLATION_HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    isolated.add_argument("--seconds", type=float, help="of each window (default 20)")
    isolated.add_argument("--rate", type=float, default=1000, metavar="N",
                          help="records due per second (default 1000)")
    isolated.add_argument("--connections", type=int, default=10_000, metavar="N",
                          help="idle connections (default 10000)")
    isolated.add_argument("--consumers", type=int, default=100, metavar="N",
                          help="consumers of the cold log (default 100)")
    isolated.add_argument("--set", dest="settings", action="append", default=[],
                          metavar="KEY=VALUE", help="a setting of the broker; may be repeated")
    in_cluster = commands.add_parser(
        "cluster",
        help="three nodes: replicas, failover, restarts, catching up",
        description=cluster_command.HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    cluster_command.add_options(in_cluster)
    omitting = commands.add_parser(
        "omission",
        help="prove that the load generator omits nothing",
        description=omission.HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    omission.add_options(omitting)
    add_against(commands)
    page_commands.add_commands(commands, add_common)
    for name, (module, title) in SUITES.items():
        add_common(commands.add_parser(
            name, help=title, description=module.HELP,
            formatter_class=argparse.RawDescriptionHelpFormatter,
        ))
    commands.choices["queues"].add_argument(
        "--baseline", type=existing, metavar="BINARY",
        help="another highwater to measure instead of Kafka, in alternating rounds",
    )
    commands.choices["cutover"].add_argument(
        "--baseline", type=existing, metavar="BINARY", help="another highwater, as the target",
    )
    for command in (floor, omitting):
        add_common(command)
    add_common(isolated, rounds=5)
    add_common(in_cluster, rounds=None)
    options = parser.parse_args(arguments)
    if options.binary and not options.no_build:
        parser.error("--binary measures what is there: give --no-build too")
    if options.write is not None and (options.quick or options.command == "omission"):
        parser.error("this run measures nothing to publish; leave out --write")
    if options.rounds is not None and options.rounds < 1:
        parser.error(f"--rounds is {options.rounds}; allowed is 1 or more")
    return options


def add_against(commands):
    against = commands.add_parser(
        "against",
        help="hold this build against another one",
        description=builds.HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    against.add_argument("other", type=existing, metavar="BINARY", help="the other highwater")
    add_common(against, rounds=builds.ROUNDS)


def add_common(command, rounds=ROUNDS, has_json=True):
    """Options of every measurement."""
    if has_json:
        command.add_argument("--json", action="store_true", help="print one JSON object, no table")
    command.add_argument("--write", nargs="?", const="", metavar="PART",
                         help="put the tables into docs/internals/measurements.md, by default "
                              "under the command's name")
    command.add_argument("--rounds", type=int, default=rounds, metavar="N",
                         help=f"rounds (default {rounds or 'what suits each part'})")
    command.add_argument("--quick", action="store_true",
                         help="short windows and little data: a smoke test, not a measurement")
    command.add_argument("--idle", choices=["sleep", "adaptive", "spin"], default="adaptive",
                         help="how yardstick and broker wait for work (default adaptive)")
    command.add_argument("--patience", type=float, default=20, metavar="SECONDS",
                         help="wait this long for a quiet machine before each measurement")
    command.add_argument("--work-dir", type=Path, metavar="DIR",
                         help="where data goes; must be on the disk to measure and support "
                              "O_DIRECT")
    command.add_argument("--no-build", action="store_true", help="use the binaries that are there")
    command.add_argument("--binary", type=Path, metavar="PATH",
                         help="the highwater to measure, with --no-build; highwater-floor is taken "
                              "from beside it, if it is there")


def make_bench(options):
    """The bench the options describe."""
    binaries = target_dir() / "dist"
    broker = options.binary.resolve() if options.binary else binaries / "highwater"
    floor = broker.with_name("highwater-floor")
    rounds = options.rounds or ROUNDS
    bench = Bench(
        floor=floor if floor.is_file() else binaries / "highwater-floor",
        broker=broker,
        # A directory of our own: it is deleted at the end, and --work-dir may hold other things.
        work=(options.work_dir or target_dir()).resolve() / "highwater-perf-floor",
        rounds=min(rounds, 2) if options.quick else rounds,
        seconds=2.0 if options.quick else 5.0,
        fill_bytes=(256 if options.quick else 1024) << 20,
        partitions=20_000,
        idle=options.idle,
        noise=Noise(options.patience),
    )
    for binary in (bench.broker,) if options.command == "fairness" else (bench.floor, bench.broker):
        if not binary.is_file():
            raise CannotMeasure(f"{binary} is missing; leave out --no-build to build it")
    bench.work.mkdir(parents=True, exist_ok=True)
    return bench


def measure(bench, names):
    """All lines, and what could not be measured and why."""
    lines, failures = [], []
    for name in names:
        try:
            lines += MEASURES[name](bench)
        except CannotMeasure as failure:
            say(f"{name}: {failure}")
            failures.append((name, str(failure)))
    return lines, failures


def measure_isolation(bench, options):
    """Longer windows and more data than elsewhere: a thousandth of the requests is what counts."""
    bench.seconds = options.seconds or (5.0 if options.quick else 20.0)
    bench.fill_bytes = (512 if options.quick else 3072) << 20
    try:
        check_descriptors(options.connections + DESCRIPTORS_BESIDE)
        return isolation.measure_isolation(bench, options), []
    except CannotMeasure as failure:
        say(f"isolation: {failure}")
        return [], [("isolation", str(failure))]


def judge(bench, options):
    """Measures lines, prints their table or object; the exit code."""
    if options.command == "isolation":
        lines, failures = measure_isolation(bench, options)
        keys, head = report.ISOLATION_KEYS, report.ISOLATION_HEAD
    elif options.command == "against":
        lines, failures = builds.measure(bench, Path(options.other)), []
        keys, head = tuple(builds.FIGURES), builds.HEAD
    elif options.command in SUITES:
        module, _ = SUITES[options.command]
        lines, failures = module.measure(bench, options), []
        keys, head = module.KEYS, compaction.HEAD
    elif options.command == "cluster":
        lines, failures = cluster_command.measure(bench, options)
        keys, head = cluster_command.KEYS, cluster_command.HEAD
    else:
        bench.seconds = options.seconds or bench.seconds
        lines, failures = measure(bench, options.only or list(MEASURES))
        keys, head = report.KEYS, report.HEAD
    text = report.table(lines, failures, bench.noise.describe(), head)
    if options.json:
        say(text)
        print(report.as_json(lines, keys))
    else:
        print(text)
    if options.write is not None and not failures:
        caption = page_commands.caption(bench, options, page_commands.others_share())
        page_commands.write(options, f"{caption}\n\n{report.as_markdown(lines)}")
    return 1 if failures else 0


def run(options):
    """Runs a command that measures; the exit code."""
    check_cores()
    if not options.no_build:
        build()
    bench = make_bench(options)
    try:
        if options.command == "omission":
            return omission.prove(bench, options)
        if options.command in page_commands.COMMANDS:
            return page_commands.run(bench, options)
        return judge(bench, options)
    finally:
        shutil.rmtree(bench.work, ignore_errors=True)


def main(arguments):
    """Runs a command; the exit code."""
    options = parse(arguments)
    try:
        return run(options)
    except CannotMeasure as failure:
        say(f"perf/run: {failure}")
        return 1
    finally:
        sys.stdout.flush()
