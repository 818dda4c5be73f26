"""What tests and commands share: a running broker, the reason of a failure, a parser."""

import argparse
import contextlib
import subprocess
import traceback

from kit import machine
from kit.highwater import Highwater

# Whatever else is raised is a mistake in the check itself.
FAILURES = (AssertionError, OSError, RuntimeError, subprocess.SubprocessError)


def reason(failure):
    """What a failure says, or the line that raised it: a bare `assert` says nothing."""
    where = traceback.extract_tb(failure.__traceback__)[-1]
    return str(failure) or f"{where.name}, line {where.lineno}: {where.line}"


@contextlib.contextmanager
def running(args, data_dir=None, **options):
    """A broker, on a fresh directory unless one is given, that has to stop in good order at the
    end."""
    with contextlib.ExitStack() as stack:
        data_dir = data_dir or stack.enter_context(machine.directory("check"))
        yield stack.enter_context(Highwater(args.binary, data_dir, **options))


def parser(description):
    """For commands whose help is their file's first text."""
    return argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
