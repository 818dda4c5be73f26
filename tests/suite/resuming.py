"""--resume: pytest's cache remembers which tests have passed with their present inputs.

pytest's --last-failed would leave out the tests that an interrupted run did not reach, and its
--stepwise needs a serial run.
"""

import hashlib
import os

import pytest

from suite.inputs import Inputs, hash_files
from suite.selection import plain_id

PASSED_EARLIER = "passed in an earlier run"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--resume", action="store_true")


def pytest_sessionstart(session: pytest.Session) -> None:
    config, options = session.config, session.config.option
    if not hasattr(config, "cache"):
        return

    given = options.binary and (options.binary, os.stat(options.binary).st_mtime_ns)
    sizes = sorted(pair for pair in os.environ.items() if pair[0].startswith("TEST_"))
    settings = repr((options.gate, bool(options.search), options.seed, given, sizes))
    if files := hash_files(config.rootpath):
        config.pluginmanager.register(Progress(config, Inputs(config.rootpath, files, settings)))


class Progress:
    """Each test has an entry of its own, so that parts can run side by side."""

    def __init__(self, config: pytest.Config, inputs: Inputs) -> None:
        self.config, self.inputs = config, inputs
        self.passing: set[str] = set()

    @staticmethod
    def key(node_id: str) -> str:
        return "passed/" + hashlib.sha256(plain_id(node_id).encode()).hexdigest()

    def fingerprint(self, node_id: str) -> str:
        return self.inputs.fingerprint(node_id.partition("::")[0])

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        for item in items if self.config.option.resume else ():
            if self.config.cache.get(self.key(item.nodeid), None) == self.fingerprint(item.nodeid):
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
            self.config.cache.set(self.key(report.nodeid), self.fingerprint(report.nodeid))
