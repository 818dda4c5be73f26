"""Acts on the markers `needs`, `alone` and `computing`."""

import contextlib
import fcntl
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path

import pytest

from suite import needs
from suite.resuming import PASSED_EARLIER
from suite.selection import plain_id, uses_dist_build

# The exit code by which a test in a process of its own says that it has been skipped.
SKIPPED = 77
# The time limit of a test that gets only the time which the others leave idle.
COMPUTING_S = 2 * 3600


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-install", action="store_true")
    parser.addoption("--no-skips", action="store_true")
    parser.addoption("--wrapped", action="store_true", help="this is the own process of one test")


def needs_of(item: pytest.Item) -> list[needs.Need]:
    found = [need for marker in item.iter_markers("needs") for need in marker.args]
    if "args" in getattr(item, "fixturenames", ()) and not item.config.option.binary:
        found.append(needs.DIST_BUILD if uses_dist_build(item.config.option) else needs.QUICK_BUILD)
    return list(dict.fromkeys(found))


def obstacle(item: pytest.Item) -> str | None:
    """Why this machine cannot run a test."""
    may_install = not item.config.option.no_install
    return next(filter(None, (need.obstacle(may_install) for need in needs_of(item))), None)


def pytest_itemcollected(item: pytest.Item) -> None:
    # Each of these tests can use all processors, so one worker takes them in turn.
    if item.get_closest_marker("computing"):
        item.add_marker(pytest.mark.xdist_group("computing"))
        item.add_marker(pytest.mark.timeout(COMPUTING_S))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.config.option.wrapped:
        return
    if why := obstacle(item):
        if item.config.option.gate:
            pytest.fail(f"the gate cannot leave this test out: {why}", pytrace=False)
        pytest.skip(why)

    wanted = needs_of(item)
    ordered = dict.fromkeys([*(need for need in needs.WRAPPERS if need in wanted), *wanted])
    wrapper = [word for need in ordered for word in need.wrapper()]
    if wrapper:
        # The other process sets up the fixtures.
        item.setup = lambda: None
        item.runtest = lambda: run_wrapped(item, wrapper)


def run_wrapped(item: pytest.Item, wrapper: list[str]) -> None:
    """Runs a test in a pytest of its own, because no process can undo what a wrapper does."""
    options = item.config.option
    words = ["--wrapped", "--quiet", f"--seed={options.seed}"]
    # Files that root leaves in the cache would make the user's next run fail.
    words += ["-p", "no:cacheprovider", "-W", "ignore:Unknown config option"]
    words += [f"--capture={options.capture}", *["--gate"] * options.gate]
    words += [f"--search={options.search}"] if options.search else []
    words += [f"--binary={options.binary}"] if options.binary else []
    words += [] if options.timeout is None else [f"--timeout={options.timeout}"]

    # The other process keeps the time limit, and then has to stop the test's servers.
    item.config.hook.pytest_timeout_cancel_timer(item=item)
    command = [*wrapper, sys.executable, "-B", "-m", "pytest", *words, plain_id(item.nodeid)]
    process = subprocess.Popen(command, cwd=item.config.rootpath, stdin=subprocess.DEVNULL)
    try:
        code = process.wait()
    except KeyboardInterrupt:
        # Ctrl-C has reached it too, and it may have disks to thaw and to unmount.
        process.wait()
        raise

    if code == SKIPPED:
        pytest.skip("the test skipped itself in its own process; -s shows why")
    if code:
        pytest.fail(f"the test's own process ended with exit code {code}", pytrace=False)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A run in which every test was skipped is no success."""
    config = session.config
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if session.exitstatus or hasattr(config, "workerinput") or not reporter:
        return

    skipped = reporter.stats.get("skipped", [])
    missed = [report for report in skipped if PASSED_EARLIER not in str(report.longrepr)]
    has_passed = "passed" in reporter.stats or len(missed) < len(skipped)
    if missed and (config.option.no_skips or not has_passed):
        session.exitstatus = SKIPPED if config.option.wrapped else pytest.ExitCode.TESTS_FAILED


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Tests share a lock on this file, which a test marked `alone` holds exclusively."""
    with contextlib.ExitStack() as stack:
        if hasattr(item.config, "workerinput") and not item.get_closest_marker("computing"):
            machine = stack.enter_context(open(__file__, "rb"))
            mode = fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH

            # Without this second lock, new sharers could keep a waiting test out for ever.
            with Path(__file__).with_name("plugin.py").open("rb") as entrance:
                fcntl.flock(entrance, fcntl.LOCK_EX)
                fcntl.flock(machine, mode)
        return (yield)
