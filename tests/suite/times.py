"""Prints how long the tests of each folder took, after a run that spans several folders."""

from collections import Counter, defaultdict
from pathlib import PurePath

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    seconds: defaultdict[str, float] = defaultdict(float)
    counts: Counter[str] = Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                folder = str(PurePath(report.nodeid.partition("::")[0]).parent)
                seconds[folder] += report.duration
                counts[folder] += report.when == "call"

    if len(seconds) < 2:
        return

    terminalreporter.section("time by folder, summed over the workers")
    for folder in sorted(seconds, key=seconds.__getitem__, reverse=True):
        terminalreporter.line(f"{seconds[folder] / 60:7.1f} min {counts[folder]:6} tests  {folder}")
