"""Collects the selected tests, provides what they need, and becomes the pytest that runs them."""

import contextlib
import io
import os
import sys

import pytest

from suite import conditions, needs, selection

WORKERS_MAX = 8


class Plan:
    """A plug-in that remembers what pytest has collected."""

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.items, self.options = session.items, session.config.option


def collect(words: list[str]) -> Plan:
    plan, printed = Plan(), io.StringIO()
    with contextlib.redirect_stdout(printed):
        code = pytest.main(["--collect-only", "-qq", "--disable-warnings", *words], [plan])

    if code == pytest.ExitCode.NO_TESTS_COLLECTED:
        sys.exit("scripts/test: no test is selected; --list prints all tests")
    if code == pytest.ExitCode.USAGE_ERROR:
        sys.exit(2)
    if code or not hasattr(plan, "items"):
        print(printed.getvalue(), end="")
        sys.exit(bool(code))
    return plan


def provide(wanted: list[needs.Need]) -> None:
    """Says everything that it installs before it installs the first thing."""
    wanted = sorted(dict.fromkeys(wanted), key=lambda need: isinstance(need, needs.Build))
    lines = list(filter(None, (need.installation() for need in wanted)))
    if lines:
        print("== this run installs:", *lines, sep="\n   ", flush=True)
    for need in wanted:
        need.provide()


def main(words: list[str]) -> None:
    if os.environ.get("HIGHWATER_MUTANTS"):
        print("scripts/test: HIGHWATER_MUTANTS is set; use scripts/mutants", file=sys.stderr)
        sys.exit(2)

    # With this variable pytest computes whole differences, which takes hours for large lists.
    # Cargo reads it too. If it went only after the build, the tests would compile everything again.
    os.environ.pop("CI", None)

    plan = collect(words)
    if plan.options.list:
        for item in plan.items:
            root = " (as root)" if needs.ROOT_USER in conditions.needs_of(item) else ""
            print(f"{selection.tier_of(item):<8}{item.nodeid}{root}")
        return

    if why := needs.CC.obstacle(not plan.options.no_install):
        sys.exit(f"scripts/test: {why}")
    runnable = [item for item in plan.items if not conditions.obstacle(item)]
    provide([needs.CC, *(need for item in runnable for need in conditions.needs_of(item))])

    # Most tests wait more than they compute. Workers cannot show their output.
    workers = min(len(os.sched_getaffinity(0)) + 1, WORKERS_MAX)
    workers += sum(bool(item.get_closest_marker("waiting")) for item in runnable)
    workers = min(workers, len(runnable))
    if workers == 1 or plan.options.capture == "no":
        workers = 0

    defaults = [f"--numprocesses={workers}", f"--seed={plan.options.seed}", "--durations=10"]
    os.execv(sys.executable, [sys.executable, "-m", "pytest", *defaults, *words])


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(130)
    except BrokenPipeError:
        os._exit(0)
