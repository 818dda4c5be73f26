"""Starts and ends clients that record what they do, and puts their histories together."""

import json
import subprocess

from histories import files
from histories.logs import FAULTS, highest_offsets
from recording.programs import PROGRAMS, for_roles

# Longer than any record waits for its outcome.
END_S = 90
AUDIT_S = 60


class Failure(AssertionError):
    """A client ended by something that it cannot explain, or did not end."""


class Clients:
    """Those of one run, one for each role; a context manager that leaves none behind.

    `programs`, by the names that `recording.programs` has for them, take turns. `options` are for
    all of them. The last number is the auditor's.
    """

    def __init__(self, directory, roles, programs, seed, options):
        self.directory, self.seed, self.options = directory, seed, options
        self.processes, self.started = len(roles) + 1, {}
        for role, program in zip(roles, for_roles(programs, roles, seed), strict=True):
            self._start(role, program)
        self.idle = [self._path(process) for process in range(len(roles))]
        self.tails = [files.Tail(path) for path in self.idle]

    def _path(self, process, ending="jsonl"):
        return self.directory / f"client-{process}.{ending}"

    def _start(self, role, program, **more):
        process = len(self.started)
        options = self.options | more | {
            "history": self._path(process), "seed": self.seed + process,
            "process": process, "processes": self.processes,
        }
        words = [str(word) for name, value in options.items() for word in (f"--{name}", value)]
        with self._path(process, "log").open("w", encoding="utf-8") as said:
            self.started[f"client {process}, a {role} of {program}"] = subprocess.Popen(
                [*PROGRAMS[program](), role, *words],
                stdin=subprocess.PIPE, stdout=said, stderr=said,
            )

    def are_at_work(self):
        """Whether each has sent records that were acknowledged, or was given some."""
        self.check()

        def is_idle(path):
            return not path.exists() or not any(map(highest_offsets, files.read(path)))

        self.idle = [path for path in self.idle if is_idle(path)]
        return not self.idle

    def news(self, process):
        """The operations of a client since the last call."""
        return map(files.parse, self.tails[process].lines())

    def check(self):
        """Fails if one has ended already."""
        for name, process in self.started.items():
            if process.poll() is not None:
                raise Failure(self._told(name, f"ended with exit code {process.returncode}"))

    def _told(self, name, what):
        number = list(self.started).index(name)
        said = self._path(number, "log").read_text(encoding="utf-8").strip()
        return f"{name} {what}: {said[-2000:] or '(it said nothing)'}"

    def _wait(self, limit_s):
        for name, process in self.started.items():
            try:
                code = process.wait(limit_s)
            except subprocess.TimeoutExpired:
                raise Failure(self._told(name, f"still runs after {limit_s} s")) from None
            if code != 0:
                raise Failure(self._told(name, f"ended with exit code {code}"))

    def stop(self):
        """Ends them in good order."""
        for process in self.started.values():
            process.stdin.close()
        self._wait(END_S)

    def audit(self):
        """Reads every partition to its end, and at least what is known to be there."""
        until = {}
        for operation in self.history():
            for key, offset in highest_offsets(operation).items():
                until[key] = max(until.get(key, -1), offset)
        self._start("auditor", "librdkafka", until=json.dumps(until))
        *_, auditor = self.started.values()
        try:
            auditor.wait(AUDIT_S)
        except subprocess.TimeoutExpired:
            # What it has not seen by now is an anomaly with a name.
            auditor.stdin.close()
        self._wait(END_S)

    def history(self, faults=()):
        """All operations in the order of their time, which begins with the first one, and notes of
        faults between them."""
        operations = [{"type": "info", "process": FAULTS} | fault for fault in faults]
        for process in range(len(self.started)):
            operations += files.read(self._path(process))
        operations.sort(key=lambda one: one["time"])
        began = operations[0]["time"]
        return [
            {"index": index} | one | {"time": one["time"] - began}
            for index, one in enumerate(operations)
        ]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.started.values():
            if process.poll() is None:
                process.kill()
            process.wait()
