"""The command `perf/count`."""

import argparse
import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kit.binary import DIST_BUILD, ROOT, target_dir

from . import history, instructions
from .callgrind import CountFailed, run_piece
from .machine import say

BASELINES = ROOT / "perf" / "baselines" / "instructions.json"
SHORT_BASELINES = BASELINES.with_name("instructions-short.json")
SHORT_PIECES = (
    "walk_lz4_10", "turn_produce_1k", "replicated_produce_1k", "turn_fetch_1k",
    "client_produce_1k", "shards_16",
)
PACKAGE = "highwater-perf-micro"
# What changes the code that is built, other than the sources and the compiler.
BUILD_OVERRIDES = ("RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_RUSTFLAGS")
PROFILE_OVERRIDES = "CARGO_PROFILE_"

HELP = """\
Counts the instructions that each piece of the hot path takes, and holds them against baselines.

A count does not depend on what else the machine does: the same binary gives the same numbers. It
fails (exit code 1) when a piece takes more than 5 % more than its baseline, and names the functions
that grew. With another compiler, C library or valgrind than the baselines' the limit is 15 %, and
with another kind of processor nothing is judged. Exit code 2: it could not count.

examples:
  perf/count                        build, count, compare (seconds, and the build)
  perf/count --only turn_fetch_1k   one piece
  perf/count --json > counts.json   exactly one JSON object; the table is on stderr
  perf/count --update               record these counts as the baselines
  perf/count --update --reason WHY  the same if a count has risen; the file keeps the reason
  perf/count --short                as in CI: a few pieces of the tests' build, with own baselines
"""


class CannotCount(Exception):
    """Something that counting needs is not there; the message says what."""


def parse(arguments):
    """Reads the command line; argparse answers --help and mistakes."""
    parser = argparse.ArgumentParser(prog="perf/count", description=HELP,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", metavar="PIECE", help="count only these")
    parser.add_argument("--json", action="store_true", help="print exactly one JSON object")
    parser.add_argument("--update", action="store_true", help="rewrite the baselines")
    parser.add_argument("--reason", default="", metavar="WHY",
                        help="with --update: why the counts that have risen are worth it")
    parser.add_argument("--short", action="store_true", help="a few pieces of the quick build")
    parser.add_argument("--binary", type=Path, metavar="PATH",
                        help=f"count this {PACKAGE} instead of building one")
    options = parser.parse_args(arguments)
    if options.update and options.only:
        parser.error("--update renews all baselines: they are of one compiler")
    if options.reason and not options.update:
        parser.error("--reason needs --update")
    return options


def find_valgrind():
    """Where valgrind is."""
    found = shutil.which("valgrind")
    if found is None:
        raise CannotCount(
            "valgrind is missing; install it with your package manager (apt-get install valgrind)"
        )
    return found


def first_line(*command):
    """What a command says first."""
    try:
        result = subprocess.run(command, cwd=ROOT, text=True, capture_output=True,
                                check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise CannotCount(f"{' '.join(command)}: {error}") from error
    return result.stdout.splitlines()[0]


def processor():
    """The part of the processor's abilities that valgrind passes on and libraries choose by."""
    machine = os.uname().machine
    try:
        flags = Path("/proc/cpuinfo").read_text().split()
    except OSError:
        flags = []
    return f"{machine} with avx2" if "avx2" in flags else machine


def toolchain(valgrind):
    """What the counts depend on beside the sources."""
    return {
        "compiler": first_line("rustc", "--version"),
        "libc": os.confstr("CS_GNU_LIBC_VERSION"),
        "processor": processor(),
        "valgrind": first_line(valgrind, "--version"),
    }


def build(is_short):
    """Builds the program that has the pieces, as the broker is built; returns where it is."""
    command = ["cargo", *DIST_BUILD.split(), "--quiet"]
    if is_short:
        # The tests' own command, because other packages would select other features.
        command = ["cargo", "test", "--profile=quick", "--quiet", "--workspace", "--no-run"]
    say("building: " + " ".join(command))
    environment = {
        name: value for name, value in os.environ.items()
        if name not in BUILD_OVERRIDES and not name.startswith(PROFILE_OVERRIDES)
    }
    try:
        result = subprocess.run(command, cwd=ROOT, env=environment, stdout=sys.stderr,
                                check=False)
    except OSError as error:
        raise CannotCount(f"cargo: {error}") from error
    if result.returncode != 0:
        raise CannotCount("the build failed; its errors are above")
    return target_dir() / ("quick" if is_short else "dist") / PACKAGE


def pieces_of(binary, only):
    """The pieces that a program has, or those asked for."""
    try:
        listed = subprocess.run([binary], text=True, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise CannotCount(f"{binary} does not list its pieces: {error}") from error
    known = listed.stdout.split()
    unknown = [piece for piece in only or [] if piece not in known]
    if unknown:
        raise CannotCount(f"there is no piece {unknown[0]}; there are {', '.join(known)}")
    return [piece for piece in known if not only or piece in only]


def count_all(valgrind, binary, pieces):
    """Entries by piece. Several run at once: counts do not mind."""
    profiles = target_dir() / "highwater-perf-count" / binary.parent.name
    profiles.mkdir(parents=True, exist_ok=True)
    say(f"counting {len(pieces)} pieces; profiles for callgrind_annotate in {profiles}")

    def count_one(piece):
        return run_piece(valgrind, binary, piece, profiles / f"{piece}.out")

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        counts = list(pool.map(count_one, pieces))
    return {piece: instructions.entry(count) for piece, count in zip(pieces, counts, strict=True)}


def read_baselines(path):
    """The baselines, empty when there are none yet."""
    try:
        return json.loads(path.read_text())
    except FileNotFoundError:
        return {"toolchain": {}, "history": [], "pieces": {}}
    except ValueError as error:
        raise CannotCount(f"{path}: {error}; restore it from git") from error


def update(path, here, entries, counts):
    """Writes the baselines, unless one rises without a reason; returns the exit code."""
    if rises := history.unexplained_rises(entries):
        say("\n  ".join(["nothing was recorded; these rises need a --reason:", *rises]))
        return 1

    baselines = {"toolchain": here, "history": entries, "pieces": counts}
    path.write_text(json.dumps(baselines, indent=1) + "\n")
    say(f"wrote {path}")
    return 0


def count(options):
    """Counts and compares; returns the exit code."""
    valgrind = find_valgrind()
    here = toolchain(valgrind)
    binary = (options.binary or build(options.short)).resolve()
    path, pieces = (SHORT_BASELINES, SHORT_PIECES) if options.short else (BASELINES, None)
    counts = count_all(valgrind, binary, pieces_of(binary, options.only or pieces))

    kept = read_baselines(path)
    baselines = kept["pieces"]
    if options.only:
        baselines = {piece: baselines[piece] for piece in options.only if piece in baselines}
    other = instructions.differences(kept["toolchain"], here)
    comparable = instructions.is_comparable(kept["toolchain"], here)
    tolerance = instructions.TOLERANCE_ELSEWHERE if other else instructions.TOLERANCE
    changes = instructions.compare(baselines, counts, tolerance)

    out = sys.stderr if options.json else sys.stdout
    print(instructions.table(changes), file=out)
    for difference in other:
        print(f"not the baselines' toolchain: {difference}", file=out)
    print(f"instructions per operation; too much is {tolerance:.0%} above the baseline", file=out)
    if not comparable:
        print("another processor than the baselines' runs other code: nothing is judged", file=out)
    if options.json:
        found = instructions.as_json(changes, here, kept["toolchain"], tolerance)
        print(json.dumps(found, indent=2))

    if options.update:
        return update(path, here, history.extended(kept["history"], counts, options.reason), counts)
    return 1 if comparable and any(change.is_too_much for change in changes) else 0


def main(arguments):
    """Runs the command; returns its exit code."""
    try:
        return count(parse(arguments))
    except (CannotCount, CountFailed, subprocess.TimeoutExpired) as error:
        print(f"perf/count: {error}", file=sys.stderr)
        return 2
