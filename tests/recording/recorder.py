"""Writes down the operations of one client, one JSON line for each beginning and each end."""

import contextlib
import json
import os
import time
from pathlib import Path


def login():
    """librdkafka's settings for a cluster of `kit.secure_clients`, if there is one."""
    text = Path(os.environ["KCAT_CONFIG"]).read_text() if "SECURE_PORT" in os.environ else ""
    return dict(line.split("=", 1) for line in text.splitlines())


class Unknown(Exception):
    """Nobody knows whether an operation happened. `value` is what is known."""

    def __init__(self, value, reason):
        super().__init__(reason)
        self.value = value


class Recorder:
    def __init__(self, path, process, processes):
        self.file = open(path, "a", encoding="utf-8", buffering=1)
        self.process, self.processes = process, processes

    def note(self, kind, f, value, more):
        operation = {"type": kind, "f": f, "process": self.process, "time": time.monotonic_ns()}
        self.file.write(json.dumps(operation | {"value": value} | more) + "\n")

    @contextlib.contextmanager
    def operation(self, f, value, **more):
        """Gives a dictionary whose `value` the operation has in the end, with all that is in it."""
        self.note("invoke", f, value, more)
        done = {"value": value}
        try:
            yield done
        except Unknown as unknown:
            self.note("info", f, unknown.value, more | {"error": str(unknown)})
            self.process += self.processes
        else:
            self.note("ok", f, done.pop("value"), more | done)
