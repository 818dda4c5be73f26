"""--resume: pytest's cache remembers which tests have passed with the present source.

pytest's --last-failed would leave out the tests that an interrupted run did not reach, and its
--stepwise needs a serial run.
"""

import hashlib
import os
import subprocess
from pathlib import Path

import pytest

from suite.selection import plain_id

PASSED_EARLIER = "passed in an earlier run"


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


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--resume", action="store_true")


def pytest_sessionstart(session: pytest.Session) -> None:
    config, options = session.config, session.config.option
    if not hasattr(config, "cache"):
        return

    given = options.binary and (options.binary, os.stat(options.binary).st_mtime_ns)
    sizes = sorted(pair for pair in os.environ.items() if pair[0].startswith("TEST_"))
    if source := fingerprint(config.rootpath, options.full, given, sizes):
        config.pluginmanager.register(Progress(config, source))


class Progress:
    """Each test has an entry of its own, so that parts can run side by side."""

    def __init__(self, config: pytest.Config, source: str) -> None:
        self.config, self.source = config, source
        self.passing: set[str] = set()

    @staticmethod
    def key(node_id: str) -> str:
        return "passed/" + hashlib.sha256(plain_id(node_id).encode()).hexdigest()

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        for item in items if self.config.option.resume else ():
            if self.config.cache.get(self.key(item.nodeid), None) == self.source:
                item.add_marker(pytest.mark.skip(PASSED_EARLIER))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if hasattr(self.config, "workerinput"):
            return

        # A test has passed only after its fixtures have stopped their servers.
        if report.failed:
            self.config.cache.set(self.key(report.nodeid), None)
        elif report.when == "call" and report.passed:
            self.passing.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self.passing:
            self.config.cache.set(self.key(report.nodeid), self.source)
