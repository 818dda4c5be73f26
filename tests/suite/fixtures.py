"""The fixtures of all tests."""

import os
import secrets
from argparse import Namespace
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import pytest

from kit import binary, highwater, machine
from suite.selection import uses_dist_build

# The seed of every run but a search, so that a result repeats.
FIXED_SEED = 1


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", type=lambda text: str(binary.existing(text)))
    parser.addoption("--seed", type=int)


def pytest_configure(config: pytest.Config) -> None:
    # Workers get the options of the first process, and with them its seed.
    if config.option.seed is None:
        config.option.seed = secrets.randbelow(10**9) if config.option.search else FIXED_SEED

    # Many distributions allow 1,024, and some tests hold thousands of connections.
    machine.raise_open_files(8192)

    # Otherwise all nodes of all workers would pin their first shard to the same CPU.
    highwater.ENVIRONMENT["HIGHWATER_PIN_CORES"] = "false"

    # Tests under sudo keep the user's path, which on Debian lacks nft, tc, runc and mkfs.
    os.environ["PATH"] += ":/usr/sbin:/sbin"


@pytest.fixture(scope="session")
def args(pytestconfig: pytest.Config) -> Namespace:
    """`binary` is the broker under test, and `seed` that of random choices."""
    options = pytestconfig.option
    built = binary.target_dir() / ("dist" if uses_dist_build(options) else "quick") / "highwater"
    return Namespace(binary=Path(options.binary or built), seed=options.seed)


@pytest.fixture(scope="session")
def seed(pytestconfig: pytest.Config) -> int:
    """The seed of random choices. The search repeats a test that takes it, with a new one."""
    return int(pytestconfig.option.seed)


@pytest.fixture(scope="session")
def size(pytestconfig: pytest.Config) -> Callable[[str, int, int], int]:
    """`size("TEST_KILLS", 10, 40)` is that variable's value, or else 10, and 40 in a search."""

    def choose(variable: str, short: int, long: int) -> int:
        return int(os.environ.get(variable) or (long if pytestconfig.option.search else short))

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


@pytest.fixture(scope="session", autouse=True)
def _private_state() -> Iterator[None]:
    """Keeps the links to the nodes' data directories out of the developer's home."""
    with machine.directory("state") as state, pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(state))
        yield


@pytest.fixture(autouse=True)
def _restore_environment() -> Iterator[None]:
    """Tests configure libraries and child processes through variables."""
    with mock.patch.dict(os.environ):
        yield
