"""Lints and tests Highwater.

The default tier has most Rust tests, and short checks of real processes with a debug build. CI runs
the middle tier after it: lints, simulations, stock clients and more faults. Neither needs root.
--full runs both and the long checks, with the build of the packages.
A step that this machine cannot run is skipped, and the summary says why.

These variables make steps longer: TEST_KILLS, TEST_GROUP_KILLS, TEST_CLUSTER_ROUNDS,
TEST_POWER_LOSSES, TEST_SEEDS.
"""

import argparse
import os
import sys

from kit import binary
from kit.checks import parser
from suite import needs, steps
from suite.progress import Progress, fingerprint
from suite.runner import Result, Runner
from suite.steps import Step

# With two processors and an empty target directory; the middle tier after the default one.
FIRST_RUN = {"default": "about 10 min", "middle": "about 25 min", "full": "several hours"}


def part(text: str) -> slice:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise argparse.ArgumentTypeError(f"{text} is no part; write 1/3, 2/3 or 3/3, for example")
    return slice(number - 1, None, count)


def options() -> tuple[argparse.Namespace, list[Step]]:
    """The arguments, and the steps that they select."""
    words = parser(__doc__)
    words.prog = "scripts/test"
    tier = words.add_mutually_exclusive_group()
    tier.add_argument("--full", action="store_true", help="all steps; some need root")
    tier.add_argument("--middle", action="store_true", help="the steps that CI adds")
    tier.add_argument("--quick", action="store_true", help="only the steps that start no broker")
    words.add_argument("--only", metavar="NAME,NAME", help="these steps, of any tier")
    words.add_argument("--part", type=part, default=slice(None), metavar="K/N",
                       help="every Nth of the selected steps, from the Kth on")
    words.add_argument("--resume", action="store_true",
                       help="leave out the steps that have passed with the same source and options")
    words.add_argument("--list", action="store_true", help="print all steps and end")
    words.add_argument("--binary", type=binary.existing, metavar="PATH",
                       help="test this highwater instead of building one")
    words.add_argument("--no-install", action="store_true",
                       help="skip the steps that lack a system package")
    args = words.parse_args()
    known = steps.everything(args.full)
    if args.only is not None:
        names = args.only.split(",")
        for name in set(names) - {step.name for step in known}:
            words.error(f"--only names the unknown step {name!r}; --list prints all steps")
        return args, [step for step in known if step.name in names]
    if args.list or args.full:
        return args, known
    if args.quick:
        return args, [step for step in steps.of_source(False) if not step.is_full_only]
    return args, [step for step in known if step.tier == ("middle" if args.middle else "default")]


def duration(args: argparse.Namespace, seconds: float | None) -> str:
    if seconds is not None:
        return f"; last time they took {seconds / 60:.0f} min, without the build"
    tier = "full" if args.full else "middle" if args.middle else "default"
    is_whole = not (args.only or args.quick or args.resume) and args.part == slice(None)
    return f"; the first run takes {FIRST_RUN[tier]} on two processors" if is_whole else ""


def obstacle(step: Step, may_install: bool) -> str | None:
    return next(filter(None, (need.obstacle(may_install) for need in step.needs)), None)


def install(wanted: list[needs.Need]) -> None:
    """Says everything that it installs before it installs the first thing."""
    wanted = list(dict.fromkeys(wanted))
    lines = list(filter(None, (need.installation() for need in wanted)))
    if lines:
        print("== this run installs:", *lines, sep="\n   ", flush=True)
    for need in wanted:
        need.provide()


def main() -> None:
    args, chosen = options()
    chosen = chosen[args.part]
    if args.list:
        for step in chosen:
            root = ", as root" if needs.ROOT_USER in step.needs else ""
            print(f"{step.name:<20} {step.tier:<8} {step.title}{root}")
        return
    if os.environ.get("HIGHWATER_MUTANTS"):
        print("scripts/test: HIGHWATER_MUTANTS is set; scripts/mutants tests mutants",
              file=sys.stderr)
        sys.exit(2)
    if why := needs.CC.obstacle(not args.no_install):
        sys.exit(f"scripts/test: {why}")
    given = args.binary and (args.binary, args.binary.stat().st_mtime_ns)
    source = fingerprint(binary.ROOT, args.full, given)
    progress = Progress(binary.target_dir() / "test-progress.jsonl", source)
    runner = Runner(args.full, args.binary, progress)
    done = [step for step in chosen if args.resume and progress.has_passed(step)]
    runner.results += [Result(step, "passed", reason="in an earlier run") for step in done]
    chosen = [step for step in chosen if step not in done]
    obstacles = {step: obstacle(step, not args.no_install) for step in chosen}
    runnable = [step for step in chosen if not obstacles[step]]
    print(f"== {len(runnable)} steps{duration(args, progress.seconds(runnable))}", flush=True)
    install([needs.CC, *(need for step in runnable for need in step.needs)])
    runner.run(runnable)
    skipped = [Result(step, "skipped", reason=why) for step, why in obstacles.items() if why]
    runner.results += skipped
    sys.exit(0 if runner.sum_up() else 1)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
