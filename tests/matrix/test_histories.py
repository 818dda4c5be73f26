"""Clients use a cluster of real processes while faults come and go; their histories are checked.

    scripts/chaos/cluster                             every scenario once
    scripts/chaos/cluster --scenario kill --seed 7    one run again: the same faults, not to the ms
    scripts/chaos/cluster --scenario short-lived      short-lived producers, and five nodes
    scripts/chaos/cluster --check FILE                a history.jsonl that was kept
    scripts/chaos/cluster --runs 20 --report          20 times, and updates docs/guarantees.md

Three or five nodes, each with an address of its own, and a disk and a clock where faults need them.
Producers and consumers of several client libraries write down what they do and what they are told
(`recording`), and `histories` finds what a log that keeps its promises never shows, by the names
that Jepsen has for it. In the end everything is read once more, and the replicas on the disks are
equal. Needs root.

A run that failed keeps its directory: history.edn for Jepsen, history.jsonl, what every client and
every node said, the faults, the disks.
"""

import argparse
import itertools
import multiprocessing
import os
import sys
import time
from pathlib import Path

from matrix import cluster_report
from matrix.cluster_scenarios import GROUPS, SCENARIOS, Result, run
from histories import files
from kit import binary, machine
from kit.checks import parser
from recording.programs import PROGRAMS


def programs(text):
    """The type of --clients."""
    names = text.split(",")
    unknown = set(names) - set(PROGRAMS)
    if unknown:
        raise argparse.ArgumentTypeError(f"there is no {', '.join(sorted(unknown))}")
    return names


def arguments():
    words = parser(__doc__)
    words.epilog = "scenarios:\n" + "\n".join(
        f"  {name:11} {it.about}" for name, it in SCENARIOS.items())
    binary.add_option(words)
    words.add_argument(
        "--scenario", action="append", choices=[*SCENARIOS, *GROUPS],
        help="a scenario, `all` (default), or all with `short-lived` producers; may be repeated, "
        "and a scenario that is named twice runs twice as often",
    )
    words.add_argument("--runs", type=int, default=1, help="of each scenario (default 1)")
    words.add_argument(
        "--minutes", type=float, default=float("inf"), help="begin no more runs after that time"
    )
    words.add_argument("--workers", type=int, default=1, help="runs at the same time (default 1)")
    words.add_argument("--seconds", type=float, default=15, help="of faults in a run (default 15)")
    words.add_argument("--seed", type=int, default=int(time.time()), help="of the first run")
    words.add_argument(
        "--clients", type=programs, default=list(PROGRAMS), metavar="NAME,...",
        help=f"who uses the cluster (default {','.join(PROGRAMS)})",
    )
    words.add_argument(
        "--acks", choices=("all", "1"), default="all",
        help="what producers wait for; 1 is one disk, and a run with faults has to fail",
    )
    words.add_argument("--check", type=Path, metavar="FILE", help="a history, and run nothing")
    words.add_argument("--report", action="store_true", help="update docs/guarantees.md")
    words.add_argument("--keep", action="store_true", help="keep runs that went well, too")
    args = words.parse_args()
    args.scenario = args.scenario or ["all"]
    if not args.check and os.geteuid() != 0:
        words.error("this makes networks and mounts file systems: run it as root")
    return args


def check(path):
    result = Result("", 0)
    result.judge(files.read(path))
    print(cluster_report.line(result))
    sys.exit(1 if result.failure else 0)


def attempt(args, name, seed, deadline):
    """A run in a directory that is kept when it failed; None when there is no time left for it."""
    if time.monotonic() > deadline:
        return None
    with machine.directory(f"cluster-{name}", keep=True) as directory:
        try:
            result = run(args, directory, name, seed)
        except SystemExit as ended:
            # A pool waits for ever for a worker that has exited.
            raise RuntimeError(ended.code) from ended
    told = f"{name}, {cluster_report.line(result)}"
    if result.failure:
        told += f"\n  FAILED: {result.failure}\n  kept in {directory}"
    elif not args.keep:
        machine.run("rm", "-r", directory)
    print(told, flush=True)
    return result


def run_all(args):
    """The results of as many runs as there is time for, every scenario in turn."""
    # Whatever is missing is installed and built once, in front of everything.
    for name in args.clients:
        PROGRAMS[name]()
    deadline = time.monotonic() + args.minutes * 60
    names = [name for given in args.scenario for name in GROUPS.get(given, [given])]
    seeds = {name: itertools.count(args.seed) for name in names}
    tasks = [(args, name, next(seeds[name]), deadline) for name in names * args.runs]
    # Networks have the numbers of their processes.
    with multiprocessing.get_context("fork").Pool(args.workers, maxtasksperchild=1) as pool:
        return [result for result in pool.starmap(attempt, tasks, chunksize=1) if result]


def command(args):
    """What repeats this."""
    words = [f"--runs {args.runs} --seconds {args.seconds:g} --seed {args.seed}"]
    if args.minutes != float("inf"):
        words.append(f"--minutes {args.minutes:g}")
    words.append(f"--workers {args.workers} --report")
    if args.clients != list(PROGRAMS):
        words.append(f"--clients {','.join(args.clients)}")
    if args.scenario != ["all"]:
        words += [f"--scenario {name}" for name in args.scenario]
    return " ".join(["scripts/chaos/cluster", *words])


def main():
    args = arguments()
    if args.check:
        check(args.check)
    results = run_all(args)
    print(cluster_report.table(results))
    if args.report:
        cluster_report.write(results, command(args), args.clients)
    print(f"cluster: {cluster_report.summary(results)}")
    sys.exit(1 if any(result.failure for result in results) else 0)


if __name__ == "__main__":
    main()
