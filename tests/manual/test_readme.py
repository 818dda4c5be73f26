"""Runs the commands of the README's quick start, in order, as a newcomer types them.

Each has to end by itself, successfully, and what prints records has to print some. The broker is
one on an empty directory and any free port; otherwise the lines are taken as they stand.
"""

import os

import pytest

from kit import commands, pages
from kit.binary import ROOT
from kit.highwater import Highwater

pytestmark = pytest.mark.default


def test_quick_start(args, directory):
    language, block = pages.blocks(ROOT / "README.md", "Quick start")[0]
    assert language == "sh" and "consume" in block

    (directory / "highwater").symlink_to(args.binary)
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    with Highwater(args.binary, directory / "data") as broker:
        os.environ["HIGHWATER_DATA_DIR"] = broker.data_dir
        for line in block.splitlines():
            printed = commands.output("bash", "-o", "pipefail", "-c", line, address=broker.address)
            assert printed or "highwater consume" not in line
