"""Keeps the logs of a failed test's servers in target/test-logs, and shows their ends."""

import re
import shutil
from collections.abc import Generator

import pytest

from kit.binary import target_dir
from kit.server import Output, Server
from suite.selection import plain_id

SERVERS_SHOWN, LINES_SHOWN = 5, 12
# The output of each server process that has run during the current test, with the server's name.
OUTPUTS: list[tuple[str, Output]] = []


def pytest_configure() -> None:
    Server.observers.append(watch)


def watch(server: Server) -> None:
    name = " ".join(str(getattr(server, field, "")) for field in ("NAME", "host", "port"))
    OUTPUTS.append((name, server.output))


def pytest_runtest_logstart() -> None:
    # The servers that still run belong to fixtures which several tests share.
    OUTPUTS[:] = [(name, output) for name, output in OUTPUTS if not output.ended]


def file_name(text: str) -> str:
    return re.sub(r"[^\w.]+", "-", text).strip("-")[-200:]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if not report.failed or not OUTPUTS:
        return report

    # An earlier failure may have left more files than this one overwrites.
    kept = target_dir() / "test-logs" / file_name(plain_id(item.nodeid))
    shutil.rmtree(kept, ignore_errors=True)
    kept.mkdir(parents=True, exist_ok=True)
    for number, (name, output) in enumerate(OUTPUTS, 1):
        (kept / f"{number:03}-{file_name(name)}.log").write_text("".join(output.lines))

    for name, output in OUTPUTS[-SERVERS_SHOWN:]:
        report.sections.append((name, output.tail(LINES_SHOWN)))
    report.sections.append((f"--seed {item.config.option.seed}", f"The logs are in {kept}"))
    return report
