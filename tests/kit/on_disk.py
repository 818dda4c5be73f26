"""For tests of direct I/O, which a temporary directory in memory does not support."""

from contextlib import AbstractContextManager
from pathlib import Path

from kit import binary, machine


def directory_on_disk() -> AbstractContextManager[Path]:
    binary.target_dir().mkdir(parents=True, exist_ok=True)
    return machine.directory("check", where=binary.target_dir())
