"""The processes in which the clients live: one for each kind, with a thread for each client.

A host prints "ready", and ends with its input. Every other line begins with a client's name.

    read TOPIC KEY=VALUE...    start a reader; its group has the topic's name
    write TOPIC KEY=VALUE...   start a writer
    assign PARTITION START     for a reader without a group
    send PARTITION VALUE...    reports "delivered VALUE OFFSET" or "failed VALUE REASON" for each
    commit                     reports "committed", whether or not it has succeeded
    close                      reports "closed"

A reader also reports "record PARTITION OFFSET VALUE", "assigned PARTITION..." and
"released PARTITION...". Any client may report "error TEXT", and goes on after it.
"""

import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

from clients import built, install
from everyday.cluster import HEARTBEAT_MS, JAVA_OPTIONS, SESSION_MS
from everyday.script import Script
from kit import machine

HERE = Path(__file__).resolve().parent
OURS, STOCK = ("async", "polling"), ("java", "librdkafka")

REQUEST_MS, CALL_MS, DELIVERY_MS = 4000, 5000, 60_000
# Longer than any recovery. A third of it, which a heartbeat may take, is well within one.
LONG_MS = 75_000
# The members of a group differ, so that one learns of a change before the other.
METADATA_AGES_MS = (2000, 8000)

Settings = dict[str, object]


def _command(client: str, binary: Path) -> list[str | Path]:
    if client == "java":
        install.java()
        options = [*JAVA_OPTIONS, "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"]
        options += ["-cp", f"{install.JAVA_LIBRARIES}/*"]
        # A member of KIP-848 spins while its coordinator is silent, and would starve the nodes.
        return ["nice", "-n", "5", "java", *options, HERE / "Host.java"]
    if client == "librdkafka":
        return [sys.executable, HERE / "librdkafka_host.py"]

    # The program of the broker's own build comes first, because that build may have mutants.
    beside = binary.parent / "examples" / "everyday"
    return [beside if beside.exists() else built.program("everyday"), client]


class Host:
    def __init__(self, client: str, binary: Path) -> None:
        self.client = client
        self.listeners: dict[str, Callable[[str, str, str], None]] = {}
        self.is_ready = threading.Event()
        self.lock = threading.Lock()
        self.process = subprocess.Popen(
            _command(client, binary), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            env=machine.environment(),
        )
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        assert self.process.stdout
        with self.process.stdout as lines:
            for line in lines:
                self.is_ready.set()
                name, _, report = line.strip().partition(" ")
                verb, _, rest = report.partition(" ")
                if listener := self.listeners.get(name):
                    listener(name, verb, rest)
        self.is_ready.set()

    def check(self) -> None:
        self.is_ready.wait()
        code = self.process.poll()
        assert code is None, f"the host of {self.client} has ended with exit code {code}"

    def tell(self, *words: object) -> None:
        with self.lock:
            print(" ".join(map(str, words)), file=self.process.stdin, flush=True)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def _timeouts(client: str, script: Script, age_ms: int) -> Settings:
    """Our clients keep their defaults, unless an event is noticed only by a timeout."""
    if client in OURS and not script.needs_short_timeouts:
        return {}
    if client == "java":
        return {"request.timeout.ms": REQUEST_MS, "metadata.max.age.ms": age_ms}
    if client == "librdkafka":
        return {"socket.timeout.ms": REQUEST_MS, "topic.metadata.refresh.interval.ms": age_ms,
                "metadata.max.age.ms": 300_000, "socket.connection.setup.timeout.ms": REQUEST_MS}
    return {"request.timeout.ms": REQUEST_MS, "metadata.max.age.ms": age_ms}


def reader_settings(client: str, script: Script, group: str, number: int) -> Settings:
    settings = _timeouts(client, script, METADATA_AGES_MS[number % 2])
    settings["isolation.level"] = "read_committed"
    long_timers: Settings = dict.fromkeys(script.long_timers, LONG_MS)
    if client == "polling":
        # Its start is an argument of `assign`. Without this key, deleted records are an error.
        return settings | {"auto.offset.reset": "earliest"} | long_timers

    settings |= {"group.id": group, "group.protocol": script.protocol}
    settings |= {"auto.commit.interval.ms": 1000, "max.poll.interval.ms": 15_000}
    # The end is every client's default.
    if script.start == "earliest":
        settings["auto.offset.reset"] = "earliest"
    if script.protocol == "classic":
        settings |= {"session.timeout.ms": SESSION_MS, "heartbeat.interval.ms": HEARTBEAT_MS}
    if client != "librdkafka":
        settings["default.api.timeout.ms"] = CALL_MS
    return settings | long_timers


def writer_settings(client: str, script: Script) -> Settings:
    settings = _timeouts(client, script, METADATA_AGES_MS[0])
    if client in OURS and script.needs_short_timeouts:
        settings["socket.timeout.ms"] = REQUEST_MS
    return settings | {
        "enable.idempotence": "true", "linger.ms": 50, "delivery.timeout.ms": DELIVERY_MS,
    }


def hasty_writer_settings(client: str, delivery_ms: int, linger_ms: int) -> Settings:
    """Only the delivery timeout is short. Java demands that of its other timeouts too."""
    settings: Settings = {"delivery.timeout.ms": delivery_ms, "linger.ms": linger_ms}
    if client == "java":
        settings |= {"request.timeout.ms": delivery_ms, "max.block.ms": delivery_ms}
    return settings
