"""Runs steps, shows what they print as it comes, and sums them up."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from kit.binary import ROOT, target_dir
from suite import needs
from suite.progress import Progress
from suite.steps import WITHOUT_SIMULATOR, Step

# With its tests, so that nothing is built twice: each set of packages has other features.
DEBUG_BUILD = Step("build", "build with tests", f"cargo test {WITHOUT_SIMULATOR} --no-run")
SIMULATOR_BUILD = Step("build-simulator", "build the simulator", "cargo test --workspace --no-run")
DIST_BUILD = Step(
    "build-dist", "build as for packages",
    "cargo build --profile dist --package highwater-node --package highwater-floor "
    "--package highwater-perf-micro",
)


@dataclass(frozen=True)
class Result:
    step: Step
    outcome: str  # passed, FAILED or skipped
    seconds: float = 0
    reason: str = ""


class Runner:
    """One run of steps. `binary` is the broker under test; without it the runner builds one."""

    def __init__(self, is_full: bool, binary: Path | None, progress: Progress) -> None:
        self.began, self.progress, self.position = time.monotonic(), progress, ""
        self.results: list[Result] = []
        self.own_build = None if binary else DIST_BUILD if is_full else DEBUG_BUILD
        self.binary = binary or target_dir() / ("dist" if is_full else "debug") / "highwater"
        self.beside: list[tuple[Step, subprocess.Popen[bytes], Path, float]] = []

    def run(self, steps: list[Step]) -> None:
        """A failed step does not keep the others from running; a failed build does."""
        with tempfile.TemporaryDirectory(prefix="highwater-test-") as logs:
            try:
                for number, step in enumerate(steps, 1):
                    self.position = f"{number}/{len(steps)}"
                    if not all(self._build(build) for build in self._builds_for(step)):
                        return
                    if step.is_beside:
                        self._begin_beside(step, Path(logs, step.name))
                    else:
                        self._run(step)
                self._wait_beside()
            finally:
                for _, process, _, _ in self.beside:
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)

    def _builds_for(self, step: Step) -> list[Step]:
        uses = {"$TARGET/debug/highwater-sim": SIMULATOR_BUILD, "cargo nextest": DEBUG_BUILD,
                "$TARGET/dist": DIST_BUILD, "$HIGHWATER": self.own_build}
        return [build for word, build in uses.items() if build and word in step.command]

    def _build(self, build: Step) -> bool:
        return any(result.step == build for result in self.results) or self._run(build)

    def _start(self, step: Step, log: Path | None = None) -> subprocess.Popen[bytes]:
        words = step.command.replace("$HIGHWATER", '"$HIGHWATER"').replace("$TARGET", '"$TARGET"')
        if needs.ROOT_USER in step.needs and os.geteuid() != 0:
            words = f"sudo {words}"
        command = ["bash", "-c", words]
        variables = os.environ | {"HIGHWATER": str(self.binary), "TARGET": str(target_dir())}
        if log is None:
            return subprocess.Popen(command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL)
        with log.open("wb") as output:
            # A process group of its own, which can be ended as a whole.
            return subprocess.Popen(
                ["chrt", "--idle", "0", *command], cwd=ROOT, env=variables, stdout=output,
                stderr=output, stdin=subprocess.DEVNULL, preexec_fn=os.setpgrp,
            )

    def _announce(self, text: str) -> None:
        print(f"\n== [{time.monotonic() - self.began:4.0f}s, {self.position}] {text}", flush=True)

    def _record(self, step: Step, code: int, began: float) -> bool:
        outcome = "FAILED" if code else "passed"
        self.results.append(Result(step, outcome, time.monotonic() - began))
        self.progress.record(step, not code, time.monotonic() - began)
        if code:
            print(f"== FAILED with exit code {code}: {step.name}", flush=True)
        return not code

    def _run(self, step: Step) -> bool:
        self._announce(f"{step.name}: {step.title}")
        began = time.monotonic()
        return self._record(step, self._start(step).wait(), began)

    def _begin_beside(self, step: Step, log: Path) -> None:
        self.beside.append((step, self._start(step, log), log, time.monotonic()))

    def _wait_beside(self) -> None:
        while self.beside:
            step, process, log, began = self.beside[0]
            self._announce(f"{step.name}: {step.title}, begun earlier")
            code = process.wait()
            self.beside.pop(0)
            sys.stdout.write(log.read_text(errors="replace"))
            self._record(step, code, began)

    def sum_up(self) -> bool:
        """Whether no step has failed, and one has passed."""
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        print(f"\n== {minutes} min {seconds:02} s")
        for it in self.results:
            took = f"{it.seconds:4.0f}s" if it.outcome != "skipped" else ""
            print(f"{it.outcome:<8}{took:>5}  {it.step.name:<20} {it.reason or it.step.title}")
        outcomes = [it.outcome for it in self.results]
        passed, failed, skipped = map(outcomes.count, ("passed", "FAILED", "skipped"))
        print(f"steps: {passed} passed, {failed} failed, {skipped} skipped")
        return passed > 0 and not failed
