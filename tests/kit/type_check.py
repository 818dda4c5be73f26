"""Runs mypy over the Python source that has to have type annotations."""

import os
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from kit import environments
from kit.binary import ROOT, target_dir

UNTYPED = ROOT / "tests" / "source" / "untyped-python.txt"
# Their packages are imported from other folders too.
SHARED = (ROOT / "tests", ROOT / "deploy")


def typed(sources: Iterable[Path]) -> list[Path]:
    """All but tests without annotations, and the files that are older than the check."""
    untyped = {ROOT / line for line in UNTYPED.read_text().splitlines()}
    real = {
        path.resolve() for path in sources
        if not path.name.startswith("test_") or ") -> None:" in path.read_text()
    }
    return sorted(real - untyped)


def passes(sources: Iterable[Path], roots: Sequence[Path]) -> bool:
    """Programs find their modules in `roots`. Names repeat among them, so each is checked apart."""
    by_root: dict[Path, list[Path]] = {}
    for path in typed(sources):
        root = max((it for it in roots if it in path.parents), key=lambda it: len(it.parts))
        by_root.setdefault(root, []).append(path)
    command = [environments.MYPY.install(), "-m", "mypy", "--config-file", ROOT / "mypy.ini"]
    command += ["--cache-dir", target_dir() / "mypy"]
    codes = [
        subprocess.run(
            [*command, *(path.relative_to(root) for path in paths)], cwd=root, check=False,
            env=os.environ | {"MYPYPATH": os.pathsep.join(map(str, (root, *SHARED)))},
        ).returncode
        for root, paths in by_root.items()
    ]
    return not any(codes)
