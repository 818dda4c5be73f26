"""Damages data directories in every way a disk, a hand or a restored backup can, and checks that a
broker started on them never answers wrongly.

Two directories are made by a real broker, with every acknowledged record and commit known: one was
stopped cleanly, one killed under load. Each case copies one, damages it, and then

  1. runs `highwater log verify` to see whether it finds the damage;
  2. starts the broker, and reads every partition from its start to its end, from single offsets
     (every batch of a damaged partition), by ListOffsets (earliest, latest, by timestamp), and
     every group's committed offsets;
  3. requests a scrub and reads again; looks at the log, /metrics, /health, `topic describe`;
  4. appends to every partition, resends idempotent producers' last batches;
  5. stops or kills it, starts it again and reads everything once more;
  6. compares the files with what they were after the damage.

Violations:

  wrong bytes    a record whose checksum is right and whose value is not what was acknowledged
  wrong offset   an acknowledged value under another offset, or another offset for its time;
                 right in front of a record, the start of a loss that ends there is a right answer
                 too
  silent gap     an offset passed over without an error, or an end below what was acknowledged
                 without a report
  silent loss    an acknowledged record or commit neither served nor reported anywhere
  unreported     a loss that one of log, /metrics, /health and `topic describe` does not report
  unverified     after the scrub, bytes answered that a client's checksum has to refuse
  overreach      an undamaged record not served, beyond the kind's stated reach: the rest of the
                 segment where no place to go on is proven, the partition where its files contradict
                 each other. What is kept back within it is counted and printed.
  offset reuse   a new record got an offset that was acknowledged before
  duplicate      a resent batch was appended a second time
  changed        bytes of a segment were cut, zeroed, changed or removed by recovery
  verify silent  something is not served, and `log verify` had found nothing
  crash          the process ended, hung or panicked, or refused to start: allowed for damage to the
                 superblock and the metadata log only, with a sentence that names file and remedy

Damage that changes nothing (a sidecar that is made anew) needs no report; all must be served then.
One loss is not a violation: where superblock, ledgers and segments are all replaced by copies of
one earlier stop, the disk has no trace of what came later. It is counted as rolled back. Where only
ledgers and segments are, the superblock shows that something is missing, not how much: that must be
reported, but offsets of lost records are given out again.

Everything is chosen by the seed, the two directories included. The long form is every kind on both
directories, with several seeds: --seeds 1..10. The short form, --short, runs every kind once, on
one directory and the next kind on the other; an odd seed begins with the clean one, an even seed
with the killed one. In memory (--dir /dev/shm) it takes about a minute on two cores.
"""

import json
import multiprocessing
import os
import shutil
import sys
import time
from collections import Counter

from damage import damage_base as bases
from damage import damage_bytes  # noqa: F401  (registers its kinds)
from damage import damage_files  # noqa: F401
from damage import damage_node  # noqa: F401
from damage import damage_unreadable  # noqa: F401
from damage.damage_case import VERDICTS, Case, Result
from damage.damage_kinds import KINDS
from kit import binary, machine
from kit.checks import parser

VARIANTS = ("clean", "kill")


def parsed():
    words = parser(__doc__)
    binary.add_option(words)
    words.add_argument("--seeds", default="1..1", help="A..B, one run of every kind each")
    words.add_argument("--only", action="append", help="kinds whose name contains this")
    words.add_argument("--variant", choices=VARIANTS, help="only after a clean stop, or a kill")
    words.add_argument("--short", action="store_true", help="every kind on one directory only")
    words.add_argument("--list", action="store_true", help="list the kinds")
    words.add_argument("--workers", type=int, default=os.cpu_count() or 1)
    words.add_argument("--dir", help="where directories are made (default: the temporary one)")
    words.add_argument("--set", action="append", default=[], help="broker setting KEY=VALUE")
    words.add_argument("--json", help="write every case's result to this file")
    words.add_argument("--keep", action="store_true", help="keep directories of cases that failed")
    if "--list" in sys.argv:
        # That needs no binary.
        words.set_defaults(binary=None)
    return words.parse_args()


WORLD = {}


def run_case(task):
    number, kind, variant, seed = task
    args, root = WORLD["args"], WORLD["root"]
    directory = f"{root}/case-{number}"
    base = WORLD["bases"][variant]
    result = Case(args.binary, base, directory, kind, seed, args.set).run()
    if not (args.keep and result.violations):
        shutil.rmtree(directory, ignore_errors=True)
    return number, result


def run_seed(args, root, seed, tasks):
    """All cases of a seed, on directories of their own."""
    os.mkdir(root)
    WORLD.update(args=args, root=root, bases=bases.make(args.binary, root, seed))
    results = []
    with multiprocessing.get_context("fork").Pool(args.workers) as pool:
        for number, result in pool.imap(run_case, [(at, *task) for at, task in enumerate(tasks)]):
            results.append(result)
            if result.violations:
                tell(result, f"{root}/case-{number}" if args.keep else None)
            if len(results) % 50 == 0:
                print(f"  {len(results)} of {len(tasks)} cases", flush=True)
    if not (args.keep and any(result.violations for result in results)):
        shutil.rmtree(root)
    return results


def tell(result: Result, directory):
    print(f"  VIOLATION {result.kind!r} after a {result.variant}, seed {result.seed}:", flush=True)
    for done in result.done[:6]:
        print(f"      did: {done}")
    for verdict, text in result.violations[:8]:
        print(f"      {verdict}: {text[:300]}")
    if directory:
        print(f"      kept: {directory}")


def table(results):
    """One line per kind and directory: how its seeds came out."""
    print(f"\n{'kind':58} {'after':6} {'cases':>5}  outcome")
    grouped = {}
    for result in results:
        grouped.setdefault((result.kind, result.variant), []).append(result)
    for (kind, variant), cases in grouped.items():
        outcomes = Counter(case.outcome.split(":")[0] or "ended early" for case in cases)
        words = [f"{name} {count}" if len(cases) > 1 else name for name, count in outcomes.items()]
        kept_back = sum(case.kept_back for case in cases)
        if kept_back:
            words.append(f"{kept_back} undamaged batches kept back")
        verdicts = Counter(verdict for case in cases for verdict in case.verdicts())
        words += [f"{verdict.upper()} {count}" for verdict, count in verdicts.items()]
        print(f"{kind:58} {variant:6} {len(cases):5}  {', '.join(words)}")


def summary(results, seconds):
    cases = [case for case in results if not case.outcome.startswith("not here")]
    counts = Counter(verdict for case in cases for verdict in case.verdicts())
    kinds = len({case.kind for case in cases})
    told = ", ".join(f"{counts[verdict]} {verdict}" for verdict in VERDICTS)
    print(f"\n{len(cases)} cases of {kinds} kinds in {seconds:.0f} s: {told}")
    print(
        f"{sum(case.destroyed for case in cases)} records destroyed; undamaged batches kept back: "
        f"{sum(case.kept_back for case in cases)}; batches rolled back without a trace: "
        f"{sum(case.rolled_back for case in cases)}; "
        "refused by a client's checksum before the scrub: "
        f"{sum(case.refused_by_crc for case in cases)}"
    )
    left_out = Counter(case.outcome for case in results if case.outcome.startswith("not here"))
    for reason, count in left_out.items():
        print(f"{count} cases left out, {reason}")
    return sum(1 for case in cases if case.violations)


def main():
    args = parsed()
    chosen = [name for name in KINDS if not args.only or any(word in name for word in args.only)]
    if args.list:
        print("\n".join(chosen))
        return
    first, _, last = args.seeds.partition("..")
    seeds = range(int(first), int(last or first) + 1)
    print(f"damage: {len(chosen)} kinds, seeds {seeds[0]} to {seeds[-1]}", flush=True)
    with machine.directory("damage", where=args.dir, keep_failed=args.keep) as root:
        if run_seeds(args, root, seeds, chosen):
            sys.exit(1)


def run_seeds(args, root, seeds, chosen):
    """Runs and prints all cases of all seeds; how many violate something."""
    variants = [args.variant] if args.variant else VARIANTS
    began, results = time.monotonic(), []
    for seed in seeds:
        tasks = [
            (kind, variant, seed)
            for at, kind in enumerate(chosen)
            for variant in ([VARIANTS[(at + seed + 1) % 2]] if args.short else variants)
        ]
        results += run_seed(args, f"{root}/{seed}", seed, tasks)
        seconds = time.monotonic() - began
        print(f"  seed {seed} done, {len(results)} cases, {seconds:.0f} s", flush=True)
    table(results)
    failed = summary(results, time.monotonic() - began)
    if args.json:
        with open(args.json, "w", encoding="utf-8") as file:
            json.dump([vars(result) for result in results], file, indent=1)
    print(f"damage: {failed} of {len(results)} cases violate" if failed else "damage: no violation")
    return failed


if __name__ == "__main__":
    main()
