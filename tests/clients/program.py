"""Runs a client's program, which takes names of behaviours and prints one JSON line for each.

The line has the behaviour's name in `check`, a `note`, and one of these as `status`:

    ok      the client has shown the behaviour
    skip    the client cannot show it
    error   a call of the client's library has failed or hangs, so the check has no result
    fail    a result was wrong, or did not arrive in time
"""

import contextlib
import json
import os
import re
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from clients import built, install
from clients.checks import LARGE_RECORD_BYTES
from kit.packages import CACHE
from kit.server import Output
from suite import needs

# A check waits for a few responses in a row. The longest, a session that expires, takes 10 s.
CHECK_LIMIT_S = 60
# The start of the name of every topic that a program creates.
PREFIX = "interop"
# While nodes come and go a call may fail, as with any cluster: most clients leave it to the
# application to ask for topics and groups again.
RETRIES = 3
# With these errors a library reports that records are lost, which is a wrong result.
LOSS = re.compile(r"out.?of.?range|outside the range|truncat|data.?loss|lost records", re.I)
# Every program ends with this code if it cannot connect.
CANNOT_START = 1
NEEDS = {
    "kcat": (needs.KCAT,),
    "java": needs.JAVA,
    "highwater": (needs.QUICK_BUILD,),
    "rdkafka": (
        needs.CXX, needs.Package("pkg-config", "pkg-config"),
        needs.Package("/usr/include/openssl/ssl.h", "libssl-dev"),
        needs.Downloads("the crate rdkafka", "rdkafka"),
    ),
    "kafkajs": (needs.CXX, needs.NPM, needs.Downloads("KafkaJS", "kafkajs")),
    **{client: (needs.GO, needs.Downloads(client, client)) for client in install.GO_PROGRAMS},
}


def command_of(client: str) -> list[str | Path]:
    if client == "java":
        classpath = f"{install.JAVA_CLASSES}:{install.JAVA_LIBRARIES}/*"
        # The optimising compiler would use more time than it saves in so short a run.
        options = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
        options += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
        return ["java", *options, "-cp", classpath, "highwater.interop.Main"]
    if client in install.GO_PROGRAMS:
        return [CACHE / "go" / client]
    if client == "rdkafka":
        return [CACHE / "rdkafka-target" / "release" / "rdkafka"]
    if client == "highwater":
        return [built.program("behaviours")]
    if client == "kafkajs":
        path = f"NODE_PATH={install.NODE_MODULES}"
        return ["env", path, "node", install.HERE / "kafkajs" / "main.js"]

    python: list[str | Path] = ["env", f"PYTHONPATH={install.HERE.parent}", f"CLIENT={client}"]
    return [*python, sys.executable, "-m", f"clients.{'kcat' if client == 'kcat' else 'main'}"]


class Program:
    """One process runs all `planned` behaviours in order, because a start costs more than a check.

    If it hangs or ends, the current behaviour fails, and a new process runs the remaining ones.
    """

    def __init__(self, client: str, bootstrap: str, planned: Iterable[str] = ()) -> None:
        install.install({client} & install.INSTALLERS.keys())
        self.client, self.bootstrap, self.planned = client, bootstrap, list(planned)
        self.process: subprocess.Popen[str] | None = None
        # The status and the note of each behaviour that has run.
        self.results: dict[str, tuple[str, str | None]] = {}

    def check(self, behaviour: str) -> None:
        """Passes, skips or fails as the program reports."""
        status, note = self._result_of(behaviour)
        if status == "skip":
            pytest.skip(f"a limit of {self.client}: {note}")
        assert status == "ok", note

    def check_with_retries(self, behaviour: str, recover: Callable[[], object]) -> None:
        """As `check`, but runs it again on new topics after a failed call and `recover`."""
        for _ in range(RETRIES):
            status, note = self._result_of(behaviour)
            if status != "error" or LOSS.search(note or ""):
                break
            print("retrying after", note)
            del self.results[behaviour]
            recover()
        self.check(behaviour)

    def running_s(self) -> float:
        """For how long the current process has run; 0 if there is none."""
        return time.monotonic() - self.started if self.process else 0

    def _result_of(self, behaviour: str) -> tuple[str, str | None]:
        while behaviour not in self.results:
            self.planned = self.planned or [behaviour]
            self._read_next()
        return self.results[behaviour]

    def _start(self) -> None:
        words = ["--bootstrap", self.bootstrap, "--prefix", f"{PREFIX}-{secrets.token_hex(4)}"]
        self.started = time.monotonic()
        self.process = subprocess.Popen(
            [*command_of(self.client), *words, "--checks", ",".join(self.planned)],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, start_new_session=True,
            env=os.environ | {"LARGE_RECORD_BYTES": str(LARGE_RECORD_BYTES)},
        )
        self.output = Output(self.process.stdout, lines_max=1000)

    def _read_next(self) -> None:
        if not self.process:
            self._start()
        assert self.process

        name = self.planned.pop(0)
        line = self.output.wait_for(lambda line: json.loads(line)["check"] == name, CHECK_LIMIT_S)
        if not line:
            why = "has ended" if self.output.ended else f"has run for {CHECK_LIMIT_S} s"
            has_crashed = self.output.ended and self.process.wait() != CANNOT_START
            status = "fail" if has_crashed else "error"
            self.results[name] = status, f"{self.client} {why} without a result"
            self.close()
            return

        result = json.loads(line)
        self.results[name] = result["status"], result.get("note")
        if not self.planned:
            # The program still deletes its topics.
            self.output.finish()
            self.close()

    def close(self) -> None:
        if self.process:
            # The whole group: a kcat that outlives its script would read for ever.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
            self.process = None
