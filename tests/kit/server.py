"""A server that we started: what it prints, when it is ready, how it ends, what it uses.

It is ready when it prints a line with the word, or when `ready(server)` returns, which tries what a
client would. No process outlives its `with`. Which program it is, and what else there is to it, is
in `highwater` and `apache_kafka`.
"""

import re
import signal
import subprocess
import threading
import time
from typing import ClassVar

from kit import machine

LINES_TOLD = 20
# Between the end of a process and that of its output.
END_S = 10


class Output:
    """The last lines of a stream, read as they come."""

    def __init__(self, stream, lines_max):
        self.lines = []
        # How many there were, those that are not kept any more included.
        self.count = 0
        self.ended = False
        self.news = threading.Condition()
        self.reader = threading.Thread(target=self._read, args=(stream, lines_max), daemon=True)
        self.reader.start()

    def _read(self, stream, lines_max):
        for line in stream:
            with self.news:
                self.lines.append(line)
                del self.lines[:-lines_max]
                self.count += 1
                self.news.notify_all()
        stream.close()
        with self.news:
            self.ended = True
            self.news.notify_all()

    def wait_for(self, wanted, limit_s, behind=0):
        """The first line that is wanted behind so many; None when the stream or the time ends."""
        deadline = time.monotonic() + limit_s
        with self.news:
            while True:
                first_kept = self.count - len(self.lines)
                for line in self.lines[max(behind - first_kept, 0) :]:
                    if wanted(line):
                        return line
                behind = self.count
                left_s = deadline - time.monotonic()
                if self.ended or left_s <= 0:
                    return None
                self.news.wait(left_s)

    def finish(self):
        """Waits for the last line of a process that has ended, unless a child of it goes on."""
        self.reader.join(END_S)

    def tail(self, lines=LINES_TOLD):
        """The last lines as one text."""
        with self.news:
            return "".join(self.lines[-lines:])


class Server:
    """One process; a context manager that ends it, in good order unless something failed."""

    NAME = "the server"
    READY = re.compile(r"\bready\b")
    START_S = 180
    STOP_S = 120
    # Exit codes of an end in good order.
    CODES: tuple[int, ...] = (0,)
    LINES_MAX = 1000
    # What is raised when it does not start, do or end what it should.
    Failure = RuntimeError
    # Functions that are called with each server that starts.
    observers: ClassVar[list] = []

    def __init__(
        self, command, environment=None, ready=None, stderr=subprocess.STDOUT, before=None
    ):
        """`stderr` may go elsewhere than into `log`; `before` runs in the new process first."""
        self.environment, self.ready, self.stderr, self.before = environment, ready, stderr, before
        self.start(command)

    def start(self, command):
        """A new process in place of the one before, if there was one; returns when it serves."""
        began = time.monotonic()
        self.process = subprocess.Popen(
            [str(word) for word in command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self.stderr,
            text=True,
            errors="replace",
            env=machine.environment(self.environment),
            preexec_fn=self.before,
        )
        self.output = Output(self.process.stdout, self.LINES_MAX)
        for observer in self.observers:
            observer(self)
        self.is_killed = False
        self.ready_line = ""
        try:
            if self.ready is None:
                self.ready_line = self.line(self.READY.search, self.START_S, "be ready")
            else:
                self.ready(self)
        except BaseException:
            self.kill()
            raise
        self.ready_s = time.monotonic() - began

    @property
    def log(self):
        """The last lines it printed."""
        return self.output.lines

    def line(self, wanted, limit_s, what, behind=0):
        """The next line that is wanted; fails, as it could not do `what`, when none comes."""
        found = self.output.wait_for(wanted, limit_s, behind)
        if found is None:
            raise self._failed(limit_s, what)
        return found

    def attempt(self, do, what, limit_s=None, interval_s=0.05):
        """What `do` gives once it fails no more; for `ready`, and for what a new broker refuses."""
        limit_s = limit_s or self.START_S
        deadline = time.monotonic() + limit_s
        while True:
            try:
                return do()
            except (OSError, ValueError, AssertionError) as failure:
                if self.process.poll() is not None or time.monotonic() > deadline:
                    raise self._failed(limit_s, f"{what} ({failure})") from None
            time.sleep(interval_s)

    def _failed(self, limit_s, what):
        if self.output.ended or self.process.poll() is not None:
            self.output.finish()
            reason = f"ended with exit code {self.process.wait()}"
        else:
            reason = f"took more than {limit_s:g} s"
        said = self.output.tail() or "(nothing)"
        return self.Failure(f"{self.NAME} {reason} before it could {what}; it said:\n{said}")

    def cpu_ticks(self):
        """CPU time it has used, in clock ticks."""
        return machine.process_ticks(self.process.pid)

    def resident_bytes(self):
        """The memory it takes now."""
        return machine.process_bytes(self.process.pid, "VmRSS")

    def resident_bytes_max(self):
        """The most it ever took."""
        return machine.process_bytes(self.process.pid, "VmHWM")

    def is_running(self):
        return self.process.poll() is None

    def kill(self):
        """SIGKILL. What its `with` ends then is over already, and no failure."""
        self.is_killed = True
        self.process.kill()
        self.process.wait()

    def stop(self, how=signal.SIGTERM):
        """Sends the signal and waits for an end in good order; seconds it took."""
        began = time.monotonic()
        if self.is_running():
            self.process.send_signal(how)
        try:
            code = self.process.wait(self.STOP_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise self.Failure(
                f"{self.NAME} still ran {self.STOP_S} s after {how.name}; it said:\n"
                + self.output.tail()
            ) from None
        self.output.finish()
        if code not in self.CODES:
            raise self.Failure(f"{self.NAME} ended with exit code {code}:\n{self.output.tail()}")
        return time.monotonic() - began

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            # Failing already: nothing may hide the first error.
            self.kill()
        elif not self.is_killed:
            self.stop()
