"""Keeps the logs of a failed test's servers in target/test-logs, and shows their ends."""

import contextlib
import re
import shutil
from collections.abc import Generator
from pathlib import Path

import pytest

from kit.binary import target_dir
from kit.server import Output, Server
from suite.selection import plain_id

KEPT = target_dir() / "test-logs"
SERVERS_SHOWN, LINES_SHOWN = 5, 12
# The output of each server process that has run during the current test, with the server's name.
OUTPUTS: list[tuple[str, Output]] = []


def pytest_configure() -> None:
    Server.observers.append(watch)

    # Otherwise a test under sudo could create it, for root alone. A failed test reports an error.
    with contextlib.suppress(OSError):
        KEPT.mkdir(parents=True, exist_ok=True)


def watch(server: Server) -> None:
    name = " ".join(str(getattr(server, field, "")) for field in ("NAME", "host", "port"))
    OUTPUTS.append((name, server.output))


def pytest_runtest_logstart() -> None:
    # The servers that still run belong to fixtures which several tests share.
    OUTPUTS[:] = [(name, output) for name, output in OUTPUTS if not output.ended]


def file_name(text: str) -> str:
    return re.sub(r"[^\w.]+", "-", text).strip("-")[-200:]


def keep_logs(item: pytest.Item) -> Path:
    # An earlier failure may have left more files than this one overwrites.
    kept = KEPT / file_name(plain_id(item.nodeid))
    shutil.rmtree(kept, ignore_errors=True)
    kept.mkdir(parents=True, exist_ok=True)

    for number, (name, output) in enumerate(OUTPUTS, 1):
        (kept / f"{number:03}-{file_name(name)}.log").write_text("".join(output.lines))
    return kept


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if not report.failed:
        return report

    for name, output in OUTPUTS[-SERVERS_SHOWN:]:
        report.sections.append((name, output.tail(LINES_SHOWN)))

    try:
        note = f"The logs are in {keep_logs(item)}" if OUTPUTS else "The test has no logs."
    except OSError as error:
        note = f"The logs could not be kept: {error}"
    report.sections.append((f"--seed {item.config.option.seed}", note))
    return report
