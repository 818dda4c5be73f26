"""Finds what `needs.QUICK_BUILD` has built."""

import functools
import json
from pathlib import Path
from typing import Any

from kit import commands
from kit.binary import ROOT
from suite import needs


@functools.cache
def _artifacts() -> list[dict[str, Any]]:
    """The build is already done, so cargo only names its files."""
    words = [*needs.QUICK_BUILD.words.split(), "--message-format=json-render-diagnostics"]
    lines = commands.output("cargo", *words, cwd=ROOT, limit_s=None).splitlines()
    return [message for message in map(json.loads, lines) if "filenames" in message]


def program(name: str) -> Path:
    """A test or an example."""
    found = (it["executable"] for it in _artifacts() if it["target"]["name"] == name)
    return Path(next(filter(None, found)))


def library(file_name: str) -> Path:
    files = (Path(file) for artifact in _artifacts() for file in artifact["filenames"])
    return next(file for file in files if file.name == file_name)
