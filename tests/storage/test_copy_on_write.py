"""A full filesystem on which a write into a file's own blocks needs new ones."""

import contextlib
import os
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

import pytest

from kit import kafka, operations
from kit.checks import running
from kit.highwater import Highwater
from kit.hosts import Hosts
from kit.machine import run
from kit.records import batches, record_batch
from kit.waiting import LIMIT_S, until
from power_cuts import disks
from suite import needs

pytestmark = [
    pytest.mark.gate,
    pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP),
    pytest.mark.needs(needs.Package("/sbin/mkfs.btrfs", "btrfs-progs")),
    pytest.mark.needs(needs.Package("/sbin/mkfs.xfs", "xfsprogs")),
]

STORAGE_ERROR = 56
PARTITIONS = 4
SETS = ["journal_bytes=4MiB", "offsets_topic_partitions=1"]


@contextlib.contextmanager
def volume(directory: Path, filesystem: str) -> Iterator[Path]:
    Hosts()
    run("truncate", "--size=400M", image := directory / "image")
    disks.make(image, filesystem)
    (point := directory / "volume").mkdir()
    with disks.loop_device(image) as device, disks.mounted(device, filesystem, point):
        yield point


def node(args: Namespace, point: Path) -> contextlib.AbstractContextManager[Highwater]:
    return running(args, point / "data", cores=1, sets=SETS)


def use_up(point: Path) -> Path:
    """Another program takes all free space, with the file that is returned."""
    with (point / "ballast").open("ab") as ballast:
        for size in (1 << 20, 4096, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, size)
            os.sync()
    return point / "ballast"


class Topic:
    """A topic, and the values that its partitions have acknowledged."""

    def __init__(self, broker: Highwater) -> None:
        self.broker = broker
        self.values: list[list[bytes]] = [[] for _ in range(PARTITIONS)]
        with broker.connect() as connection:
            kafka.create_topic(connection, "kept", PARTITIONS)

    def produce(self, count: int, size: int = 900) -> bool:
        """False at the first rejection."""
        with self.broker.connect() as connection:
            for number in range(count):
                value, partition = os.urandom(size), number % PARTITIONS
                error, _ = kafka.produce(connection, "kept", record_batch([value]), partition)
                if error:
                    assert error == STORAGE_ERROR
                    return False
                self.values[partition].append(value)
        return True

    def check(self) -> None:
        with self.broker.connect() as connection:
            for partition, acknowledged in enumerate(self.values):
                stored: list[bytes] = []
                while len(stored) < kafka.list_offset(connection, "kept", partition, kafka.LATEST):
                    error, _, _, data = kafka.fetch(connection, "kept", partition, len(stored))
                    assert error == 0
                    stored += [value for _, values in batches(data) for value in values]
                assert stored == acknowledged, f"partition {partition}"


def test_a_full_btrfs_rejects_records_and_loses_none(args: Namespace, directory: Path) -> None:
    with volume(directory, "btrfs") as point, node(args, point) as broker:
        topic = Topic(broker)
        # These segments have space left, and a last block that the next record rewrites.
        assert topic.produce(8, 300_000) and topic.produce(40)
        ballast = use_up(point)
        assert not topic.produce(5000)
        broker.line(lambda line: "all partitions reject records" in line, LIMIT_S, "the reason")

        for end in (broker.kill, broker.stop):
            end()
            use_up(point)
            broker.start_again()
            topic.check()

        # btrfs returns some space late, which may refill a reserve that lacks only a little.
        broker.kill()
        reserve = point / "data/reserve"
        os.truncate(reserve, reserve.stat().st_size // 2)
        use_up(point)
        broker.start_again()
        assert not topic.produce(1), "a restart must not spend the reserve on records"

        with broker.connect() as connection:
            kafka.create_topic(connection, "other")
            kafka.delete_topic(connection, "other")
        metrics, _ = operations.samples(operations.get(broker, "/metrics"))
        assert operations.total(metrics, "highwater_partitions_disk_full") == PARTITIONS

        ballast.unlink()
        until(lambda: topic.produce(PARTITIONS), "records are accepted again")
        topic.check()


def test_shared_blocks_do_not_end_a_node_on_a_full_xfs(args: Namespace, directory: Path) -> None:
    with volume(directory, "xfs-reflink") as point, node(args, point) as broker:
        topic = Topic(broker)
        assert topic.produce(8, 300_000) and topic.produce(40)
        broker.stop()
        run("cp", "--archive", "--reflink=always", point / "data", point / "copy")
        broker.start_again()

        ballast = use_up(point)
        assert not topic.produce(5000)
        broker.line(lambda line: "all partitions reject records" in line, LIMIT_S, "the reason")
        topic.check()

        ballast.unlink()
        until(lambda: topic.produce(PARTITIONS), "records are accepted again")
