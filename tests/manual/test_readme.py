"""Runs the commands of the README's quick start, in order, as a newcomer types them.

Each has to end by itself, successfully, and what prints records has to print some. The broker is
one on an empty directory and any free port; otherwise the lines are taken as they stand.
"""

import os
import re

from kit import binary, machine
from kit.binary import ROOT
from kit.checks import Tally, parser
from kit.commands import output
from kit.highwater import Highwater

SECONDS_MAX = 60


def commands():
    """The lines of the tour's first block, without their comments."""
    tour = (ROOT / "README.md").read_text(encoding="utf-8").split("## Quick start", 1)[1]
    block = re.search(r"```sh\n(.*?)```", tour, re.DOTALL)[1]
    lines = [re.sub(r"\s+#.*", "", line) for line in block.splitlines()]
    return [line for line in lines if line]


def run(line, environment):
    """One line in a shell."""
    shell = ("bash", "-o", "pipefail", "-c", line)
    told = output(*shell, limit_s=SECONDS_MAX, environment=environment, stdin="")
    assert told or "consume" not in line, "it prints no record"


def main():
    words = parser(__doc__)
    binary.add_option(words)
    program, tally = words.parse_args().binary, Tally("readme-tour")
    with machine.directory("tour") as directory, Highwater(program, directory / "data") as broker:
        (directory / "highwater").symlink_to(program)
        environment = {
            "PATH": f"{directory}:{os.environ['PATH']}",
            "HIGHWATER_BOOTSTRAP_SERVER": broker.address,
            "HIGHWATER_DATA_DIR": str(directory / "data"),
        }
        for line in commands():
            failure, took_s = tally.attempt(run, line, environment)
            print(f"  {'FAIL' if failure else 'ok  '} {took_s:5.1f} s  {line}", flush=True)
            if failure:
                print(f"       {failure}")
    tally.finish()


if __name__ == "__main__":
    main()
