"""Runs a program of the repository as a test."""

import contextlib
import os
import shlex
import signal
import subprocess

import pytest

from kit.binary import ROOT

# In front of the command of a test that is marked `computing`.
IDLE = "chrt --idle 0"


def run(command: str, *more: object) -> None:
    """`command` is split as a shell would, and `more` are single words. It has to succeed."""
    words = [*shlex.split(command), *map(str, more)]
    process = subprocess.Popen(words, cwd=ROOT, stdin=subprocess.DEVNULL, preexec_fn=os.setpgrp)
    try:
        code = process.wait()
    finally:
        # After a time limit or Ctrl-C, the program's children have to end too.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)

    if code:
        pytest.fail(f"exit code {code}: {shlex.join(words)}", pytrace=False)
