"""The tiered topic "jobs", with its bucket in a directory."""

import contextlib
import json
import math
import time
from argparse import Namespace
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from kit import kafka, machine, operations
from kit.checks import running
from kit.highwater import Highwater
from kit.procedures import command
from kit.records import now_ms, record_batch
from kit.waiting import until
from security.setup import SETTINGS

TIERED = ("--config=remote.storage.enable=true", "--config=local.retention.bytes=0")
LINES = [f"{it:01000}" for it in range(400)]
BEGAN_MS = now_ms() - 60_000
CHECKPOINT = "highwater_tier_checkpoint"


def settings(path: Path, hours: int = 0) -> list[str]:
    (path / "bucket").mkdir(exist_ok=True)
    return [f"tier_url=file://{path}/bucket", "tier_object_bytes=32KiB", "journal_settle_ms=100",
            "tier_upload_interval_ms=200", f"delete_retention_hours={hours}", *SETTINGS]


def no_cluster() -> str:
    """An address at which nothing listens, so that `tier verify` checks only the bucket."""
    return f"127.0.0.1:{machine.free_port()}"


def tier(server: Any, topic: str = "jobs") -> Any:
    described = json.loads(command(server, "topic", "describe", topic, "--json"))
    return described["partitions"][0]["tier"] or {}


def wait_for(server: Any, key: str, value: object, topic: str = "jobs") -> None:
    until(lambda: tier(server, topic).get(key) == value, lambda: str(tier(server, topic)))


def wait_for_checkpoint(nodes: Sequence[Highwater], limit_s: float = 60) -> None:
    """Returns when a checkpoint has all that was acknowledged before the call."""
    began = time.monotonic()

    def has_it(node: Highwater) -> bool:
        waited_s = time.monotonic() - began
        values, _ = operations.samples(operations.get(node, "/metrics"))
        is_young = values.get(f"{CHECKPOINT}_age_seconds", math.inf) < waited_s
        return bool(is_young and not values[f"{CHECKPOINT}_left_out_partitions"])

    until(lambda: any(map(has_it, nodes)), "a checkpoint is taken", limit_s, 0.5)


def read(server: Any, topic: str = "jobs", *more: str) -> list[str]:
    words = ("consume", topic, "--from-beginning", "--exit-at-end", *more)
    return list(command(server, *words).splitlines())


def objects(path: Path) -> list[Path]:
    """Without those of group offsets."""
    with contextlib.suppress(FileNotFoundError):
        return list(path.glob("bucket/topics/*.[1-9]*/*/objects/*"))
    return objects(path)


def fill(broker: Highwater) -> None:
    """Batches of ten records, whose time is BEGAN_MS plus their first line's number."""
    with broker.connect() as link:
        for first in range(0, len(LINES), 10):
            lines = [it.encode() for it in LINES[first:first + 10]]
            batch = record_batch(lines, timestamp=BEGAN_MS + first)
            assert kafka.produce(link, "jobs", batch)[0] == 0


@contextlib.contextmanager
def tiered(args: Namespace, path: Path, hours: int = 0) -> Iterator[Highwater]:
    """The topic exists before it is tiered, and then only the bucket has its records."""
    with running(args, path / "data", sets=settings(path, hours)) as broker:
        command(broker, "topic", "create", "jobs")
        fill(broker)
        command(broker, "config", "set", "jobs", *(it.removeprefix("--config=") for it in TIERED))
        wait_for(broker, "local_start", len(LINES))
        yield broker


def restart(broker: Highwater) -> None:
    broker.kill()
    broker.start_again()
    wait_until_served(broker)


def wait_until_served(broker: Highwater) -> None:
    """After a start the leader reads the head first. Unlike clients, these tests do not retry."""
    until(lambda: not kafka.list_offset_answer(broker.connect(), "jobs", 0, -1)[0], "it is served")


def restore(server: Any, path: Path, *words: object, code: int = 0) -> str:
    flags = ("--set", settings(path)[0], "--yes")
    return str(command(server, "cluster", "restore", *flags, *words, code=code))
