"""Names that clients choose cannot control a terminal, forge a line or run a command."""

import json
import re
import shlex
from argparse import Namespace

import pytest

from command_line.shell import Shell, on_a_node
from command_line.test_terminal import SHELLS, Terminal
from kit.checks import running
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

CONTROLS = "a\x1b]0;title\x07\x1b[2J\x9b\u202e\nforged"
ESCAPED = r"a\x1b]0;title\x07\x1b[2J\u{9b}\u{202e}\nforged"
UNSAFE = re.compile("\x1b[]]|\x1b\\[2J|[\x07\x9b\u202e]|^forged", re.MULTILINE)
COMMANDS = "shop$(touch marker);`touch marker` 'a\"b\\c*!:=&"


def create_group(shell: Shell, name: str) -> None:
    shell.run("highwater topic create t -p 1 --if-not-exists")
    shell.run(f"highwater group reset-offsets {shlex.quote(name)} --topic t --to-latest --execute")


def test_names_are_escaped_in_tables_and_messages(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        create_group(shell, CONTROLS)
        name = shlex.quote(CONTROLS)
        out = shell.output("highwater group list --json")
        assert json.loads(out)[0]["group"] == CONTROLS and not UNSAFE.search(out), out
        for line, code in (
            ("group list", 0), ("group describe --all", 0), ("top --once -d 200ms", 0),
            (f"group delete-offsets {name} --topic t --dry-run", 0), ("group delete 'a*'", 2),
            ("group delete 'a*' --yes", 0),
        ):
            for color in ("always", "never") if "--yes" not in line else ("always",):
                text = "".join(shell.run(f"highwater {line} --color {color}", code))
                assert ESCAPED in text and not UNSAFE.search(text), f"{line}: {text!r}"


def test_names_are_escaped_in_both_log_formats(args: Namespace) -> None:
    # The node logs the name of a variable that is not a configuration key.
    name = f"HIGHWATER_{CONTROLS}"
    for log_format in ("human", "json"):
        with running(args, environment={name: "1", "HIGHWATER_LOG_FORMAT": log_format}) as broker:
            until(lambda broker=broker: "forged" in broker.output.tail(1000), "the name is logged")
            log = broker.output.tail(1000)
        assert not UNSAFE.search(log), repr(log)
        line = next(line for line in log.split("\n") if "forged" in line)
        assert json.loads(line)["name"] == name if log_format == "json" else ESCAPED in line, line


def test_a_completed_name_is_one_argument_and_runs_nothing(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        for name in (COMMANDS, "sh\ttab", "sh\nline"):
            create_group(shell, name)
        for program, line in SHELLS.items():
            with Terminal(shell, program, size=(200, 24), LANG="C.UTF-8") as terminal:
                terminal.type(f"{line}; echo lear''ned\n")
                terminal.shows("learned$")
                terminal.type("highwater group describe --state sh\t")
                terminal.shows("marker")
                terminal.type("\n")
                terminal.shows(f"^{re.escape(COMMANDS)} +Empty")
            assert not (shell.directory / "marker").exists(), program
