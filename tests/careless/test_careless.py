"""Checks that a careless client hurts only itself.

In each scenario, clients stop reading, park requests, or create state without end. The node runs
under a memory limit that the kernel enforces: a cgroup where the test may create one, and otherwise
RLIMIT_DATA. It has to stay healthy and within its stated budget, and to name the holder.
Throughout, another user produces, consumes, and starts groups, producers and transactions.

    scripts/chaos/careless           each scenario but Java's, most in one variant
    scripts/chaos/careless --full    each on one and eight shards, with and without TLS, and with
                                     ten times the clients, of one user and of ten

Each result has the options that repeat it.
"""

import dataclasses
import zlib
from argparse import Namespace
from concurrent.futures import ProcessPoolExecutor

from careless import apis, scenario
from careless.stage import Variant, large_batch
from kit import binary, machine
from kit.checks import Tally, parser, reason

# Opposite variants are two places apart.
VARIANTS = (Variant(1, True), Variant(1, False), Variant(8, False), Variant(8, True))
# The short form runs these variants instead of the one that the name selects.
SHORT = {
    # The pools of one shard are the easiest to exhaust.
    "frozen_workers": [Variant(1, True)],
    "paused_replays": [Variant(1, False)],
    "groups_by_commits": [Variant(1, False), Variant(8, False, scale=10, users=10)],
    "responses_behind_share_fetches": [Variant(1, True, scale=10, users=10)],
}
# Three JVMs take long to start, and their number does not grow with the scale.
JAVA = "stopped_java"


def variants(name: str, args: Namespace) -> list[Variant]:
    """The name selects the first variant, so that a new scenario does not change the others."""
    at = zlib.crc32(name.encode()) % len(VARIANTS)
    first, second, third, fourth = VARIANTS[at:] + VARIANTS[:at]
    if name == JAVA:
        chosen = [first, third] if args.full or args.only else []
    elif args.full:
        chosen = [first, third, dataclasses.replace(second, scale=10),
                  dataclasses.replace(fourth, scale=10, users=10)]
    else:
        chosen = SHORT.get(name, [first])

    given = {"shards": args.shards, "scale": args.scale, "users": args.users,
             "has_tls": args.tls and args.tls == "on"}
    given = {key: value for key, value in given.items() if value is not None}
    return list(dict.fromkeys(dataclasses.replace(variant, **given) for variant in chosen))


def arguments() -> Namespace:
    words = parser(__doc__)
    binary.add_option(words)
    words.add_argument("--full", action="store_true", help="run the whole matrix")
    words.add_argument("--only", nargs="+", choices=scenario.SCENARIOS, metavar="SCENARIO",
                       help="run only some of: %(choices)s")
    words.add_argument("--shards", type=int, choices=(1, 8), help="of every node")
    words.add_argument("--tls", choices=("on", "off"), help="for all clients")
    words.add_argument("--scale", type=int, choices=(1, 10), help="multiplies the careless clients")
    words.add_argument("--users", type=int, choices=(1, 10), help="the number of careless users")
    words.add_argument("--rlimit", action="store_true", help="do not create a cgroup")
    words.add_argument("--jobs", type=int, default=3, help="scenarios at a time (default: 3)")
    return words.parse_args()


def main() -> None:
    args, tally = arguments(), Tally("careless")
    machine.raise_open_files(16_000)
    failure, _ = tally.attempt(apis.check_every_api_is_listed, args.binary)
    print(f"FAIL {reason(failure)}" if failure else "ok   every API is listed", flush=True)

    # Its checksum takes a while, and the workers inherit it.
    large_batch()
    with ProcessPoolExecutor(args.jobs) as pool:
        runs = {
            (name, variant): pool.submit(scenario.run, name, variant, args.binary, args.rlimit)
            for name in args.only or scenario.SCENARIOS for variant in variants(name, args)}
        try:
            for (name, variant), future in runs.items():
                result = future.result()
                tally.count(not result.faults)
                print(f"{'FAIL' if result.faults else 'ok  '} --only {name} {variant}",
                      "; ".join(result.notes), *result.faults, sep="\n       ", flush=True)
        finally:
            pool.shutdown(cancel_futures=True)
    tally.finish()


if __name__ == "__main__":
    main()
