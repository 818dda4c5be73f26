"""A mirror under test, through the command line."""

import json
from typing import Any

from kit import commands
from kit.waiting import until

NAME = "copy"


class Mirror:
    """`target` and `source` are nodes or clusters; only the first has to be Highwater."""

    def __init__(self, target: Any, source: Any) -> None:
        self.target, self.source = target, source

    def run(self, action: str, *words: object, code: int | None = 0) -> str:
        """Both of its outputs."""
        done = commands.run(self.target.binary, "mirror", action, NAME, *words,
                            address=self.target.address, limit_s=300)
        said: str = done.stdout + done.stderr
        assert code in (None, done.returncode), f"{action}: exit code {done.returncode}\n{said}"
        return said

    def create(self, *words: object) -> "Mirror":
        self.run("create", "--source", self.source.address, *words)
        return self

    def rows(self, topic: str = "") -> list[Any]:
        found = json.loads(self.run("describe", "--json", code=None))["partitions"]
        return [it for it in found if topic in ("", it["topic"])]

    def shows(self, words: str) -> None:
        until(lambda: words in self.run("describe", code=None),
              lambda: f"{words!r} is in {self.run('describe', code=None)}", 60, 0.2)

    def read(self, server: Any, topic: str) -> list[str]:
        """The committed records, with all that a copy keeps."""
        words = ("-o", ":end", "--isolation-level=read_committed", "-f", "%p %o %T %k %h %S %s\\n")
        done = commands.run(self.target.binary, "consume", topic, *words, address=server.address)
        assert done.returncode in (0, 3), done.stderr
        return sorted(done.stdout.splitlines())

    def catch_up(self, *topics: str) -> None:
        def ends(server: Any) -> object:
            return commands.run(self.target.binary, "topic", "offsets", *topics,
                                address=server.address).stdout or object()

        until(lambda: ends(self.target) == ends(self.source),
              lambda: self.run("describe", code=None), 120, 0.2)

    def compare(self, *topics: str) -> None:
        self.catch_up(*topics)
        for topic in topics:
            theirs, ours = (self.read(it, topic) for it in (self.source, self.target))
            assert theirs == ours, (topic, sorted({*theirs} ^ {*ours})[:5])
