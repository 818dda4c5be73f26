"""Fixtures for tests that need `tools.HOSTS`, and so have a process of their own."""

import os
from argparse import Namespace
from collections.abc import Iterator

import pytest

from deployment.runtime import Runtime
from kit import machine
from kit.hosts import Hosts
from packager import archives, image


@pytest.fixture
def built(args: Namespace) -> Iterator[archives.Build]:
    # The packaged files have to be readable by the node's user.
    os.umask(0o022)
    with machine.directory("packaged") as work:
        yield archives.stage(args.binary, "gnu", work)


@pytest.fixture
def runtime(built: archives.Build) -> Runtime:
    work = built.tree.parent
    (work / "unpacked").mkdir()
    return Runtime(image.unpack(image.pack(built, work, work), work / "unpacked"), Hosts())
