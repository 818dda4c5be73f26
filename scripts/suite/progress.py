"""Remembers how long steps took, and which have passed with the present source."""

import hashlib
import json
import subprocess
from pathlib import Path
from typing import Any

from suite.steps import Step


def fingerprint(root: Path, *more: object) -> str | None:
    """Of all files that git does not ignore. None outside a git checkout."""
    words = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        names = subprocess.run(words, cwd=root, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return None
    digest = hashlib.sha256(repr(more).encode())
    for name in sorted(it for it in names.split("\0") if (root / it).is_file()):
        digest.update(name.encode() + (root / name).read_bytes())
    return digest.hexdigest()


class Progress:
    """Its file has one line for each step that has ended, so that parts can run side by side."""

    def __init__(self, path: Path, source: str | None) -> None:
        self.path, self.source = path, source
        self.last: dict[str, dict[str, Any]] = {}
        for line in path.read_text().splitlines() if path.exists() else ():
            try:
                row = json.loads(line)
                self.last[row["command"]] = row
            except ValueError:
                continue

    def has_passed(self, step: Step) -> bool:
        row = self.last.get(step.command, {})
        return bool(self.source and row.get("source") == self.source and row["passed"])

    def seconds(self, steps: list[Step]) -> float | None:
        """What these steps took last time, if all of them have run."""
        rows = [self.last.get(it.command) for it in steps if not it.is_beside]
        return sum(it["seconds"] for it in rows if it) if all(rows) else None

    def record(self, step: Step, passed: bool, seconds: float) -> None:
        row = {"command": step.command, "source": self.source, "passed": passed, "seconds": seconds}
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with self.path.open("a") as file:
            print(json.dumps(row), file=file)
