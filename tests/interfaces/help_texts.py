"""Commands, flags and configuration keys: the interfaces that need no running node."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

TIMEOUT_S = 60
# The help does not list these, so each is tried.
HIDDEN_ALIASES = {
    "consume": "-c -G --brokers --count --max-messages --num --partitions",
    "produce": "-c --tombstone",
    "topic create": "--replicas",
    "topic delete": "--no-confirm",
    "topic delete-records": "--no-confirm --partitions",
    "topic describe": "--unavailable-partitions --under-replicated-partitions",
}
COMMAND = re.compile(r"[a-z][a-z-]*")
FLAGS = re.compile(r"(-\w\b)?(?:, )?(--[\w-]+)?")
ALIASES = re.compile(r"\[alias(?:es)?: ([^]]+)\]")
VALUES = re.compile(r"\[possible values: ([^]]+)\]")
ENTRY_START = re.compile(r"\n(?=  \S|      --)")
TEMPLATE_KEY = re.compile(r'^#?(?:(\w+)|"([\w.]+)") = ', re.MULTILINE)


def run(binary: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [binary, *words], capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
        stdin=subprocess.DEVNULL,
    )


def listed(pattern: re.Pattern[str], entry: str) -> list[str]:
    return [word for words in pattern.findall(entry) for word in words.split(", ")]


def entries(help_text: str) -> Iterator[tuple[str, str]]:
    """The heading and the unwrapped text of each entry in the output of -h."""
    for section in help_text.split("\n\n"):
        heading, *items = ENTRY_START.split(section)
        for item in items:
            yield heading, " ".join(item.split())


def parse_help(path: str, help_text: str) -> tuple[set[str], list[str]]:
    """The interfaces in the help of one command, and the names of its subcommands."""
    found: set[str] = set()
    subcommands = []
    for heading, entry in entries(help_text):
        if heading == "Commands:" and (name := COMMAND.match(entry)) and name[0] != "help":
            subcommands.append(name[0])
            found |= {f"command {path} {one}" for one in (name[0], *listed(ALIASES, entry))}
        elif (match := FLAGS.match(entry)) and match[0]:
            flags = [flag for flag in match.groups() if flag]
            # Every command inherits these.
            if path != "highwater" and flags[-1] in ("--help", "--version", "--color"):
                continue
            found |= {f"flag {path} {flag}" for flag in (*flags, *listed(ALIASES, entry))}
            found |= {f"value {path} {flags[-1]} {value}" for value in listed(VALUES, entry)}
    return found, subcommands


def commands(binary: Path, words: tuple[str, ...] = ()) -> Iterator[str]:
    help_text = run(binary, *words, "-h").stdout
    found, subcommands = parse_help(" ".join(("highwater", *words)), help_text)
    yield from found
    for name in subcommands:
        yield from commands(binary, (*words, name))


def hidden_aliases(binary: Path) -> Iterator[str]:
    for command, flags in HIDDEN_ALIASES.items():
        for flag in flags.split():
            # The flag may take the first --help as its value; the command must not run.
            done = run(binary, *command.split(), flag, "--help", "--help")
            if done.returncode == 0 or "a value is required" in done.stderr:
                yield f"flag highwater {command} {flag}"


def interfaces(binary: Path) -> Iterator[str]:
    yield from commands(binary)
    yield from hidden_aliases(binary)
    for node_key, topic_key in TEMPLATE_KEY.findall(run(binary, "config-template").stdout):
        yield f"config node {node_key or 'topic.' + topic_key}"
