"""A Highwater under test: `highwater serve` on a data directory, and starts that must be refused.

It gets a port that no other test has, and its metrics one of the kernel's choice.
"""

import re
import subprocess

from kit import machine
from kit.connection import Connection
from kit.server import Server

START_S = 60
ENVIRONMENT = {"HIGHWATER_OPS_LISTEN": "127.0.0.1:0"}
ADDRESS = re.compile(r"ready on (\S+:\d+)")
OPERATIONS = re.compile(r"metrics on (https?://\S+)/metrics")
CONSOLE = re.compile(r"console on ([^,]+),")


def serve_command(binary, data_dir, port, sets, *words, host="127.0.0.1"):
    command = [binary, "serve", "--data-dir", data_dir, "--listen", f"{host}:{port}", *words]
    for pair in sets:
        command += ["--set", pair]
    return [str(word) for word in command]


class Highwater(Server):
    """One run of it. `sets` are settings, KEY=VALUE."""

    NAME = "the broker"

    def __init__(
        self, binary, data_dir, port=None, cores=2, sets=(), command=(), environment=None,
        host="127.0.0.1", words=(), **options,
    ):
        """`command` runs instead of the binary and is given its arguments, to which `words` are
        added. For `options` see `Server`."""
        port = machine.free_port() if port is None else port
        self.binary, self.data_dir, self.port = binary, str(data_dir), port
        self.host, self.words = host, words
        self.cores, self.sets, self.wrapper = cores, sets, command
        environment = ENVIRONMENT | {"HIGHWATER_LOG_FORMAT": "human"} | (environment or {})
        super().__init__(self._command(), environment, **options)
        told = ADDRESS.search(self.ready_line)
        if told:
            self.port = int(told[1].rpartition(":")[2])

    def _command(self):
        words = serve_command(
            self.binary, self.data_dir, self.port, self.sets, "--cores", self.cores, *self.words,
            host=self.host,
        )
        return [*self.wrapper, *words[1:]] if self.wrapper else words

    def start_again(self):
        """On the same directory and port, when it has ended; clients find it where it was."""
        self.start(self._command())

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    @property
    def operations(self):
        """The address of its operations endpoint, None where it has none."""
        told = OPERATIONS.search(self.ready_line)
        return told and told[1]

    @property
    def console(self) -> str:
        """The URL of its console as it printed it, with the token if there is one."""
        told = CONSOLE.search(self.ready_line)
        return told[1] if told else ""

    @property
    def token(self) -> dict[str, str]:
        """The header with the token of its console; empty where it has none."""
        token = self.console.partition("#token=")[2]
        return {"Highwater-Token": token} if token else {}

    def connect(self, timeout=30.0):
        return Connection(self.host, self.port, timeout)


class Dev(Server):
    """`highwater dev` on a port of its own choice; the first line it prints is its address."""

    NAME = "the node for tests"
    READY = re.compile(r"^\S+:\d+$")

    def __init__(self, binary, *flags, **options):
        super().__init__([binary, "dev", "--port", "0", "--print-address", *flags], **options)
        self.address = self.ready_line.strip()


def refused_start(
    binary, data_dir, *wanted, port=0, sets=(), environment=None, before=None, wrapper=()
):
    """A start that must fail with the wanted words in its last line of output, which is returned.

    `wrapper` are words in front of the command, `before` runs in the process before the program.
    """
    done = subprocess.run(
        [*wrapper, *serve_command(binary, data_dir, port, sets)],
        capture_output=True, text=True, timeout=START_S, check=False,
        env=machine.environment(ENVIRONMENT | (environment or {})), preexec_fn=before,
    )
    assert done.returncode == 1, f"exit code {done.returncode}: {done.stderr[-2000:]}"
    said = done.stderr.strip().splitlines()[-1]
    for word in wanted:
        assert str(word) in said, f"{word!r} is not in {said!r}"
    return said
