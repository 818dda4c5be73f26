"""Aeron Archive with a sync per write, from Maven Central."""

import contextlib
import json
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from kit import commands, machine, packages
from kit.server import Server

from .bench import Bench
from .processes import pinned

VERSION = "1.47.4"
HOME = packages.TOOLS / f"aeron-{VERSION}"
JAR = HOME / f"aeron-all-{VERSION}.jar"
SOURCE = Path(__file__).with_name("AeronLoad.java")
JAVA = ("java", "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
        "--add-opens=java.base/java.util.zip=ALL-UNNAMED", "-Dagrona.disable.bounds.checks=true",
        "-cp", f"{JAR}:{HOME}", SOURCE.stem)
# Runs a load of AeronLoad.java, and returns its figures.
Load = Callable[..., Any]


def install() -> None:
    def build() -> None:
        packages.require(javac="default-jdk-headless", mvn="maven")
        HOME.mkdir(parents=True, exist_ok=True)
        packages.run(["mvn", "-B", "-q", "dependency:copy", f"-DoutputDirectory={HOME}",
                      f"-Dartifact=io.aeron:aeron-all:{VERSION}"], cwd=HOME)
        packages.run(["javac", "-cp", JAR, "-d", HOME, SOURCE])

    packages.stamped("aeron", packages.digest_of(VERSION, SOURCE.read_text()), build)


class Archive(Server):
    NAME = "Aeron Archive"
    CODES = (128 + signal.SIGTERM,)


@contextlib.contextmanager
def running(bench: Bench) -> Iterator[Load]:
    with (
        machine.directory("aeron", Path("/dev/shm")) as shared,
        machine.directory("aeron", Path(str(bench.work))) as data,
        Archive([*JAVA, "serve", shared / "driver", data], before=pinned({bench.cores.server})),
    ):
        def load(mode: str, *numbers: int) -> Any:
            words = (*JAVA, mode, shared / "driver", bench.seconds, *numbers)
            on_its_core = pinned({bench.cores.client})
            return json.loads(commands.output(*words, preexec_fn=on_its_core, limit_s=300))

        yield load
