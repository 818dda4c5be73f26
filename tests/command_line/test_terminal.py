"""The commands in a pseudo-terminal of 80 x 24, whose screen an emulator keeps."""

import fcntl
import os
import pty
import re
import select
import signal
import struct
import termios

import pytest

import pyte

from command_line.shell import on_a_cluster, on_a_node
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

BASH = ("bash", "--norc", "--noediting")
# A shell with a line editor, and how it learns completion.
SHELLS = {
    ("bash", "--norc"): "source <(highwater completions bash)",
    ("zsh", "-f"): "autoload -U compinit; compinit -u; source <(highwater completions zsh)",
    ("fish", "--no-config"): "set fish_autosuggestion_enabled 0; highwater completions fish|source",
}
CTRL_C, CTRL_D, CTRL_U = "\x03", "\x04", "\x15"


class Terminal:
    """A shell with a person in front of it."""

    def __init__(self, shell, program=BASH, size=(80, 24), **variables):
        self.screen = pyte.Screen(*size)
        self.stream, self.received = pyte.ByteStream(self.screen), b""
        self.process_id, self.line = pty.fork()
        if self.process_id == 0:
            os.chdir(shell.directory)
            given = {"TERM": "xterm", "PS1": "$ "} | variables
            os.execvpe(program[0], program, shell.environment | given)
        self.screen.write_process_input = self.type
        self.resize(*size)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        os.kill(self.process_id, signal.SIGKILL)
        os.close(self.line)
        os.waitpid(self.process_id, 0)

    def resize(self, columns, lines):
        self.screen.resize(lines, columns)
        fcntl.ioctl(self.line, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def type(self, text):
        os.write(self.line, text.encode())

    def text(self):
        while select.select([self.line], [], [], 0)[0]:
            piece = os.read(self.line, 1 << 16)
            self.received += piece
            self.stream.feed(piece)
        return "\n".join(line.rstrip() for line in self.screen.display).rstrip()

    def shows(self, *patterns):
        """Waits until the screen has all of them."""
        until(
            lambda: all(re.search(one, self.text(), re.MULTILINE) for one in patterns),
            lambda: f"{patterns} on\n{self.text()}", interval_s=0.01,
        )

    def enter(self, line, *patterns):
        """Types a line at the prompt."""
        self.shows(r"^\$\Z")
        self.type(f"{line}\n")
        self.shows(re.escape(line), *patterns)

    def has_colors(self):
        cells = (cell for line in self.screen.buffer.values() for cell in line.values())
        return any(cell.fg != "default" for cell in cells)

    def capture(self):
        if os.environ.get("HIGHWATER_CAPTURE"):
            print(f"```\n{self.text()}\n```")


def test_a_session_at_a_terminal(args):
    with on_a_node(args) as (shell, _), Terminal(shell, size=(100, 50)) as terminal:
        terminal.enter("highwater topic create orders -p 2")
        terminal.enter("highwater produce orders -K: -p 0", "Ctrl-D ends")
        terminal.type(f"ann:tea\nbob:coffee\n{CTRL_D}")
        terminal.shows("2 records to orders")
        terminal.enter(r"printf 'eve:\e[2J\xff' | highwater produce orders -K: -p 1", "1 record to")
        terminal.enter(
            r"highwater consume orders --tail 1 -f '%p %o %k %s\n'",
            "^0 1 bob coffee$", r"^1 0 eve \\x1b\[2J\\xff$", "topic create",
        )
        terminal.enter("highwater consume orders --group desk -o beginning -n 1")
        terminal.enter("highwater consume orders", "Waiting for new records")
        terminal.type(CTRL_C)
        terminal.enter("highwater topic describe orders", "NEWEST")
        terminal.enter("highwater group list", r"desk +Empty +0 +\d")
        terminal.enter("highwater topic delete 'ord*'", r"orders with all records\? \[y/N\]")
        terminal.type("\n")
        terminal.shows("nothing was changed")
        terminal.capture()
        terminal.enter("highwater consume orders --raw", "binary batches")
        terminal.enter("highwater topic rm orders", r"\[y/N\]\Z")
        terminal.type("y\n")
        terminal.shows("Deleted topic orders")


def test_progress_is_shown_while_records_go_into_a_file(args):
    with on_a_node(args) as (shell, _), Terminal(shell) as terminal:
        shell.run("highwater topic create t -p 1; seq 5000 | highwater produce t")
        terminal.enter("highwater consume t -o beginning > file", r"5,000 records.*/s.*lag 0")
        terminal.type(CTRL_C)
        terminal.enter("wc -l file", "^5000 file")


def test_colours_follow_the_terminal_the_environment_and_the_flag(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t")
        for line, has_colors in (
            ("highwater topic list", True),
            ("highwater topic list | cat", False),
            ("NO_COLOR=1 highwater topic list", False),
            ("highwater topic list --color never", False),
            ("NO_COLOR=1 highwater topic list --color always | cat", True),
        ):
            with Terminal(shell) as terminal:
                terminal.enter(line, " ok$")
                assert terminal.has_colors() == has_colors, line


def test_three_shells_complete_commands_and_the_names_that_the_broker_has(args):
    with on_a_node(args) as (shell, broker):
        shell.run("highwater topic create telemetry")
        shell.run("highwater group reset-offsets billing --topic telemetry --to-latest --execute")
        shell.environment["HIGHWATER_BOOTSTRAP_SERVER"] = "127.0.0.1:1"
        for program, line in SHELLS.items():
            with Terminal(shell, program, size=(160, 24), LANG="C.UTF-8") as terminal:
                terminal.type(f"{line}; echo lear''ned\n")
                terminal.shows("learned$")
                for typed, completed in (
                    ("highwater cons", "highwater consume"),
                    (f"highwater consume -b {broker.address} tel", r"\d telemetry"),
                    (f"highwater group describe -b {broker.address} bi", r"\d billing"),
                ):
                    terminal.type(f"{CTRL_U}{typed}\t")
                    terminal.shows(completed)


def test_top_shows_a_cluster_in_80_by_24_and_gives_the_terminal_back(args):
    with on_a_cluster(args) as (shell, cluster), Terminal(shell, TERM="vt100") as terminal:
        shell.run("highwater topic create trades -p 6 -r 3")
        shell.run("highwater group reset-offsets desk --topic trades --to-earliest --execute")
        load = shell.start("while echo $((n += 1)):x; do sleep 0.002; done | "
                           "highwater produce trades -K:")
        try:
            terminal.enter("stty -g > before; echo")
            terminal.type("highwater top -d 500ms\n")
            times = r"( +[\d.]+ [um]?s){4}$"
            terminal.shows(
                r"\Ahighwater top  \S+  \S+Z$",
                *(rf"^{node} +up +[1-9]" for node in (1, 2, 3)),
                *(f"^{stage}{times}" for stage in ("total", "queue", "disk", "replication")),
                f"^reply{times}", r"^desk +Empty +0 +[1-9].*\ds$", r"^trades-\d", "q quit$",
                r"highwater \d.* \d+$",
            )
            terminal.capture()
            assert terminal.received.isascii(), "not every terminal shows that"
            terminal.type("3")
            terminal.shows(r"^CORE +IN/s", r"^3/0 +\d")
            terminal.type("2p")
            terminal.shows("PAUSED", "^NODE")
            terminal.type("p")
            cluster[3].kill()
            terminal.shows("^3 +down")
            cluster.start_again([3])
            terminal.shows(r"^3 +up +\d")
            for size in ((20, 3), (120, 40)):
                terminal.resize(*size)
                terminal.shows(r"\Ahighwater top(.*\n){%d}1 all" % (size[1] - 1))
            terminal.type("q")
            terminal.shows(r"\$( |$)")
            terminal.type("clear; stty -g | cmp - before; echo ended $?\n")
            terminal.shows("^ended 0")
            assert b"\x1b[?1049l" in terminal.received and not terminal.screen.cursor.hidden
        finally:
            os.killpg(load.pid, signal.SIGKILL)
