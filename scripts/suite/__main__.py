"""Lints and tests Highwater.

The default tier needs no root: lints, all Rust tests, short simulations, and short checks of real
processes with a debug build. --full adds the long checks and uses the build of the packages.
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
from suite.runner import Result, Runner
from suite.steps import Step


def options() -> tuple[argparse.Namespace, list[Step]]:
    """The arguments, and the steps that they select."""
    words = parser(__doc__)
    words.prog = "scripts/test"
    tier = words.add_mutually_exclusive_group()
    tier.add_argument("--full", action="store_true", help="all steps; some need root")
    tier.add_argument("--quick", action="store_true", help="only the steps that start no broker")
    words.add_argument("--only", metavar="NAME,NAME", help="these steps, of either tier")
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
    if args.list:
        return args, known
    chosen = steps.of_source(args.full) if args.quick else known
    return args, [step for step in chosen if args.full or not step.is_full_only]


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
    if args.list:
        for step in chosen:
            tier = "full" if step.is_full_only else "default"
            root = ", as root" if needs.ROOT_USER in step.needs else ""
            print(f"{step.name:<20} {tier:<8} {step.title}{root}")
        return
    if os.environ.get("HIGHWATER_MUTANTS"):
        print("scripts/test: HIGHWATER_MUTANTS is set; scripts/mutants tests mutants",
              file=sys.stderr)
        sys.exit(2)
    if why := needs.CC.obstacle(not args.no_install):
        sys.exit(f"scripts/test: {why}")
    runner = Runner(args.full, args.binary)
    obstacles = {step: obstacle(step, not args.no_install) for step in chosen}
    runnable = [step for step in chosen if not obstacles[step]]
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
