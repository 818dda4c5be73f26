"""The fixtures of all tests."""

import os
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import pytest

from kit import binary, highwater, machine


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", type=lambda text: str(binary.existing(text)))
    parser.addoption("--seed", type=int, default=int(time.time()))


def pytest_configure() -> None:
    # Many distributions allow 1,024, and some tests hold thousands of connections.
    machine.raise_open_files(8192)

    # Otherwise all nodes of all workers would pin their first shard to the same CPU.
    highwater.ENVIRONMENT["HIGHWATER_PIN_CORES"] = "false"

    # Tests under sudo keep the user's path, which on Debian lacks nft, tc, runc and mkfs.
    os.environ["PATH"] += ":/usr/sbin:/sbin"


@pytest.fixture(scope="session")
def args(pytestconfig: pytest.Config) -> Namespace:
    """`binary` is the broker under test, `seed` that of random choices, and `full` is --full."""
    options = pytestconfig.option
    built = binary.target_dir() / ("dist" if options.full else "quick") / "highwater"
    return Namespace(binary=Path(options.binary or built), seed=options.seed, full=options.full)


@pytest.fixture(scope="session")
def size(pytestconfig: pytest.Config) -> Callable[[str, int, int], int]:
    """`size("TEST_KILLS", 10, 40)` is that variable's value, or else 10, and 40 with --full."""

    def choose(variable: str, short: int, full: int) -> int:
        return int(os.environ.get(variable) or (full if pytestconfig.option.full else short))

    return choose


@pytest.fixture
def directory() -> Iterator[Path]:
    """A fresh directory. Unlike `tmp_path` it is short enough for sockets, and deleted at once."""
    with machine.directory("check") as fresh:
        yield fresh


@pytest.fixture
def path(directory: Path) -> Path:
    return directory


@pytest.fixture
def data_dir(directory: Path) -> Path:
    return directory


@pytest.fixture(autouse=True)
def _restore_environment() -> Iterator[None]:
    """Tests configure libraries and child processes through variables."""
    with mock.patch.dict(os.environ):
        yield
