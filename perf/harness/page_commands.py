"""The commands of `perf/run` that measure on loop devices and write parts of the manual."""

import argparse
import contextlib
import os
import platform
import re
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit import checks, commands, pages
from kit.binary import ROOT, existing

from . import costs, recordings, replay, replay_cluster, scaling, tail, volumes
from .bench import Bench
from .machine import QUIET_BUSY_MAX, CannotMeasure, busy_share

PAGE = ROOT / "docs/internals/measurements.md"
COMMANDS = {
    "replay": (replay, "recorded requests, beside Apache Kafka and NATS JetStream"),
    "replay-cluster": (replay_cluster, "recorded requests on three nodes, beside Apache Kafka"),
    "costs": (costs, "system calls, copies and writes per request"),
    "scaling": (scaling, "the cost of more shards and more partitions"),
    "tail": (tail, "latency at a fixed rate in eight situations, beside Apache Kafka"),
}


def add_commands(parsers: Any, add_common: Callable[..., None]) -> None:
    for name, (module, title) in COMMANDS.items():
        command = parsers.add_parser(name, help=title, description=module.HELP,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
        command.add_argument("--baseline", type=existing, metavar="BINARY",
                             help="another highwater to measure beside this one")
        command.add_argument("--volumes", nargs="+", choices=volumes.NAMES, default=module.VOLUMES,
                             help=f"default: {' '.join(module.VOLUMES)}")
        if module is replay:
            command.add_argument("--peers", nargs="*", choices=replay.PEERS, default=replay.PEERS,
                                 help="the other brokers (default: both)")
        elif module is not replay_cluster:
            command.add_argument("--only", nargs="+", choices=module.PARTS, default=module.PARTS,
                                 help="measure only these")
        if module is tail:
            tail.add_options(command)
        elif module is not costs:
            command.add_argument("--clients", nargs="+", choices=recordings.CLIENTS,
                                 default=recordings.CLIENTS, help="replay only these")
        add_common(command, rounds=module.ROUNDS, has_json=False)


def caption(bench: Bench, options: argparse.Namespace, busy: float) -> str:
    binaries = (bench.broker, getattr(options, "baseline", None))
    builds = (commands.output(it, "--version").strip() for it in binaries if it)
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    text = (f"`perf/run {options.command}` with {', and as the baseline '.join(builds)}, on "
            f"{os.cpu_count()} CPUs ({model[1] if model else platform.machine()}) and Linux "
            f"{platform.release().partition('-')[0]}.")
    if options.command != "costs":
        text += f" Cells have the median and range of {bench.rounds} rounds."
    if busy > QUIET_BUSY_MAX:
        text += f" **Other processes used {busy:.0%} of the CPU before or after the run.**"
    return textwrap.fill(text, 108)


def others_share() -> float:
    return min(busy_share() for _ in range(4))


def write(options: argparse.Namespace, text: str) -> None:
    """Replaces the run's part of the page, or adds it."""
    name, page = options.write or options.command, PAGE.read_text()
    begin, end = pages.markers(name)
    if begin not in page:
        page += f"\n## {name}\n\n{begin}{end}\n"
    PAGE.write_text(pages.with_parts(page, {name: text}))


def run(bench: Bench, options: argparse.Namespace) -> int:
    if options.baseline and options.command == "replay-cluster":
        raise CannotMeasure("replay-cluster measures one build; leave out --baseline")
    bench.seconds, bench.fill_bytes = (0.3, 48 << 20) if options.quick else (1.0, 1 << 30)
    # Logs preallocate up to four times what they hold.
    work, mebibytes = Path(str(bench.work)), 1024 if options.quick else 4096
    busy = others_share()
    try:
        with contextlib.ExitStack() as stack:
            mounted = [stack.enter_context(volumes.mounted(it, work, mebibytes))
                       for it in options.volumes]
            parts = COMMANDS[options.command][0].measure(bench, options, mounted)
            parts.append("\n".join(textwrap.fill(f"* {it.describe()}", 108, subsequent_indent="  ")
                                   for it in mounted))
            busy = max(busy, others_share())
    except checks.FAILURES as failure:
        raise CannotMeasure(checks.reason(failure)) from failure
    text = "\n\n".join(filter(None, [caption(bench, options, busy), *parts]))
    print(text)
    if options.write is not None:
        write(options, text)
    return 0
