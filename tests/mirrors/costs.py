"""What a mirror costs its source, counted by a relay. The tests and `perf/run cutover` share it."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from kit import apache_kafka, commands, groups, kafka, machine
from kit.connection import Connection
from kit.highwater import Highwater
from kit.mirrors import Mirror
from kit.records import record_batch
from kit.relay import Relay
from kit.waiting import until
from mirrors.sites import SETS, commit, committed

PROMOTER = "promoter"


class Far(NamedTuple):
    """A source behind a relay, and a target."""

    old: Any
    relay: Relay
    new: Highwater
    directory: Path

    def copy(self, *words: str) -> Mirror:
        mirror = Mirror(self.new, self.relay).create(*words)

        def is_measured() -> bool:
            rows = mirror.rows()
            return bool(rows) and all(it["lag_records"] == 0 for it in rows)

        until(is_measured, "the copy is complete", 300, 0.5)
        return mirror

    def create(self, *words: object) -> None:
        commands.output(self.new.binary, "topic", "create", *words, address=self.old.address,
                        limit_s=300)


@contextlib.contextmanager
def far(source: Any, target: Any, *sets: str) -> Iterator[Far]:
    """Takes the binaries of both nodes."""
    with (machine.directory("far") as directory, Relay() as relay,
          Highwater(source, directory / "old", sets=[*SETS, *relay.listener()], cores=1) as old,
          Highwater(target, directory / "new", sets=[*SETS, *sets], cores=1) as new):
        yield Far(old, relay, new, directory)


@contextlib.contextmanager
def far_kafka(target: Any) -> Iterator[Far]:
    """The source is Apache Kafka, which lets one backlog fill a whole response."""
    apache_kafka.fetch()
    with (machine.directory("far") as directory, Relay() as relay,
          apache_kafka.ApacheKafka(directory / "old", proxy=(relay.port, relay.address)) as old,
          Highwater(target, directory / "new", sets=SETS, cores=1) as new):
        yield Far(old, relay, new, directory)


def promotion_round_trips(sites: Far, count: int, delay_s: float) -> int:
    """Of a promotion of `count` idle topics, each with a group."""
    names = [f"t{it}" for it in range(count)]
    sites.create(*names)
    commit(sites.old, names[0], names[0], 0)
    with sites.old.connect() as link:
        assert not any(groups.commit(link, name, name, 0, 0) for name in names)
    mirror = sites.copy()
    until(lambda: all(committed(sites.new, it, it) == 0 for it in names[::max(count // 10, 1)]),
          "the offsets are copied", 300, 0.5)

    # With a delay, pipelined requests all arrive before the first response.
    sites.relay.delay_s = delay_s
    access = sites.directory / "source.properties"
    access.write_text(f"client.id={PROMOTER}\n")
    mirror.run("promote", "--idle=100ms", "--yes", f"--source-config={access}")
    assert sites.relay.round_trips[PROMOTER], sites.relay.round_trips
    return sites.relay.round_trips[PROMOTER]


def idle_kb_per_second(sites: Far, topics: int, partitions: int, seconds: float) -> float:
    sites.create(*(f"t{it}" for it in range(topics)), f"-p{partitions}")
    sites.copy()
    time.sleep(2)

    before, began = sites.relay.bytes, time.monotonic()
    time.sleep(seconds)
    return (sites.relay.bytes - before) / 1000 / (time.monotonic() - began)


def fetches_until_served(sites: Far, live: int, fetches_max: int) -> int:
    """The fetches beside a backlog until each of `live` partitions has got its record."""
    sites.create("a-bulk", "z-bulk")
    sites.create("live", f"-p{live}")
    mirror = sites.copy("--rate=2MB")
    with Connection.to(sites.old.address) as link:
        batch = record_batch([bytes(100_000)])
        for topic in ("a-bulk", "z-bulk") * 400:
            assert kafka.produce(link, topic, batch)[0] == 0
        until(lambda: mirror.rows("a-bulk")[0]["lag_records"], "the backlog shows")

        marks = [b"mark %d." % it for it in range(live)]
        fetched: list[bytes] = []
        sites.relay.fetched = fetched
        batches = {index: record_batch([mark]) for index, mark in enumerate(marks)}
        assert not any(kafka.produce_errors(link, "live", batches).values())
    # One more fetch may be under way.
    earlier = len(fetched) + 1

    def count() -> int | None:
        missing = marks
        for number, response in enumerate(fetched[:]):
            missing = [it for it in missing if it not in response]
            if not missing or number + 1 - earlier >= fetches_max:
                return max(number + 1 - earlier, 1)
        return None

    result: int = until(count, "the live partitions are served", 120, 0.2)
    assert any(it["lag_records"] for it in mirror.rows() if "bulk" in it["topic"])
    return result
