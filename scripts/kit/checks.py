"""Runs checks, prints which pass and which fail, and sets the exit code.

A check is a function that raises when something is not as it should be. A `Tally` counts any of
them; `run` is the whole command of a file whose functions are registered by `check` or
`in_directory`.
"""

import argparse
import contextlib
import functools
import os
import subprocess
import sys
import time
import traceback

from kit import binary, machine
from kit.highwater import Highwater

# Whatever else is raised is a mistake in the check itself.
FAILURES = (AssertionError, OSError, RuntimeError, subprocess.SubprocessError)
LOG_LINES_TOLD = 30


class SkippedError(Exception):
    """This machine or user cannot run a check; `run` reports that, with the reason."""


def require_root(purpose: str) -> None:
    if os.geteuid() != 0:
        raise SkippedError(f"it needs root {purpose}")


def reason(failure):
    """What a failure says, or the line that raised it: a bare `assert` says nothing."""
    where = traceback.extract_tb(failure.__traceback__)[-1]
    return str(failure) or f"{where.name}, line {where.lineno}: {where.line}"


class Tally:
    """Counts checks; `finish` prints the sum and exits, with 1 unless all passed."""

    def __init__(self, name):
        self.name, self.passed, self.failed, self.skipped = name, 0, 0, 0

    def attempt(self, function, *arguments):
        """Runs a check; (what failed or None, the seconds it took)."""
        began = time.monotonic()
        failure = None
        try:
            function(*arguments)
        except FAILURES as error:
            failure = error
        self.count(failure is None)
        return failure, time.monotonic() - began

    def count(self, has_passed):
        if has_passed:
            self.passed += 1
        else:
            self.failed += 1

    def finish(self):
        skipped = f", {self.skipped} skipped" if self.skipped else ""
        print(f"{self.name}: {self.passed} passed, {self.failed} failed{skipped}", flush=True)
        sys.exit(1 if self.failed or not self.passed else 0)


CHECKS = []


def check(function):
    """Registers a function that takes the command's arguments."""
    CHECKS.append(function)
    return function


def in_directory(function):
    """Registers one that takes a fresh directory as well."""

    @functools.wraps(function)
    def with_directory(args):
        with machine.directory("check") as path:
            function(args, path)

    return check(with_directory)


@contextlib.contextmanager
def running(args, data_dir=None, **options):
    """A broker, on a fresh directory unless one is given, that has to stop in good order at the
    end.

    Where a check fails, the end of its log is shown.
    """
    with contextlib.ExitStack() as stack:
        data_dir = data_dir or stack.enter_context(machine.directory("check"))
        broker = stack.enter_context(Highwater(args.binary, data_dir, **options))
        try:
            yield broker
        except BaseException:
            print(broker.output.tail(LOG_LINES_TOLD), file=sys.stderr)
            raise


def parser(description):
    """For commands whose help is their file's first text."""
    return argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )


def run(name, description):
    """Runs every check, or those that `--only` selects."""
    words = parser(description)
    binary.add_option(words)
    words.add_argument("--only", help="run checks whose name contains this")
    words.add_argument("--seed", type=int, default=int(time.time()))
    args = words.parse_args()
    chosen = [one for one in CHECKS if not args.only or args.only in one.__name__]
    if not chosen:
        known = "\n  ".join(one.__name__ for one in CHECKS)
        words.error(f"no check's name contains {args.only!r}; there are\n  {known}")
    tally = Tally(name)
    for one in chosen:
        print(f"  {one.__name__.replace('_', ' ')} ...", flush=True)
        try:
            failure, seconds = tally.attempt(one, args)
        except SkippedError as why:
            tally.skipped += 1
            print(f"    skipped: {why}", flush=True)
            continue
        if failure:
            print(f"    FAIL (seed {args.seed}): {reason(failure)}", flush=True)
        else:
            print(f"    ok, {seconds:.1f} s", flush=True)
    tally.finish()
