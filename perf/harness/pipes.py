"""`perf/run pipes`: what JSON costs in `consume` and `produce`, beside kcat."""

import subprocess
from argparse import Namespace
from collections import defaultdict
from pathlib import Path

from kit import commands, packages

from .bench import Bench, Line, at_least, median
from .machine import CannotMeasure
from .processes import children_cpu_s, pinned

HELP = """\
Prints a million trades of about 100 bytes with `consume --json` and with `kcat -J`, and counts the
records per CPU second of each process. kcat reads no JSON, so `produce --json` is compared with
`kcat -J` too. Missed targets do not change the exit code.

examples:
  perf/run pipes            three rounds: about a minute
"""
KEYS = ["consume_json_ratio", "produce_json_ratio"]


def cpu_seconds(bench: Bench, words: list[str], output: Path) -> float:
    before = children_cpu_s()
    with output.open("w") as file:
        subprocess.run(words, stdout=file, check=True, preexec_fn=pinned({bench.cores.client}))
    return children_cpu_s() - before


def measure(bench: Bench, options: Namespace) -> list[Line]:
    packages.require(kcat="kcat")
    count = 50_000 if options.quick else 1_000_000
    trades = "".join(
        f'SYM{n % 500}|{{"id":{n},"symbol":"SYM{n % 500}","price":{n / 100},"size":{n % 900},'
        '"side":"buy","venue":"XNAS"}\n' for n in range(count))
    work, ours = Path(str(bench.work)), str(bench.broker)
    sides = {
        "kcat": ["kcat", "-C", "-t", "trades", "-Jeq"],
        "consume": [ours, "consume", "trades", "-o", ":end", "--json"],
        "produce": [ours, "produce", "copy", "--json", str(work / "consume")],
    }

    rates: dict[str, list[float]] = defaultdict(list)
    with bench.start_broker() as node:
        commands.output(ours, "topic", "create", "trades", "copy", "-p1", address=node.address)
        commands.output(ours, "produce", "trades", "-K|", stdin=trades, address=node.address)
        for name, words in list(sides.items()) * bench.rounds:
            seconds = cpu_seconds(bench, [*words, "-b", node.address], work / name)
            rates[name].append(count / seconds)
            if name != "produce" and (work / name).read_bytes().count(b"\n") != count:
                raise CannotMeasure(f"{name} has not printed {count} records")

    theirs = rates.pop("kcat")
    return [
        at_least(Line(key, f"{name} --json, against kcat -J", "records/CPU s", theirs, own),
                 median(own) / median(theirs), 1)
        for key, (name, own) in zip(KEYS, rates.items(), strict=True)
    ]
