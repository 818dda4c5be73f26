"""Small records beside bulk, on a drive in slow motion."""

import contextlib
import time
from collections import Counter
from pathlib import Path
from statistics import median, quantiles

import pytest

from kit import commands, kafka
from kit.checks import running
from kit.records import record_batch
from kit.waiting import until
from suite import needs
from tail.producers import producing
from tail.slow_device import EAGER_EXT4, logs_file_times, slow_volume

pytestmark = [
    pytest.mark.gate, pytest.mark.alone,
    pytest.mark.needs(needs.ROOT_USER, needs.OWN_PROCESS, needs.RING),
    pytest.mark.needs(needs.Package("/sbin/mkfs.ext4", "e2fsprogs")),
    pytest.mark.needs(needs.Package("/sbin/mkfs.xfs", "xfsprogs")),
]

STEP_S = 0.04
BULK_PARTITIONS, BULK_BYTES = 16, 900_000
# A drive of 2 GB/s and 40 us, a hundred times slower.
BYTES_PER_S, DELAY_S = 20e6, 0.004


def wait_for(latencies, count):
    until(lambda: len(latencies) >= count, f"{count} requests are acknowledged", 120)


def live(broker):
    return producing(broker, "live", 100, pause_s=0.02)


@pytest.fixture(params=["ext4", "xfs"])
def node(args, directory, request):
    with warm_node(args, directory, request.param) as broker_and_drive:
        yield broker_and_drive


@contextlib.contextmanager
def warm_node(args, directory, filesystem, *sets):
    """A broker whose journal is zeroed and whose partitions have files, and its drive."""
    with (
        slow_volume(directory, filesystem) as (volume, drive),
        running(args, volume / "data", cores=1, sets=["scrub_mb_per_second=0", *sets]) as broker,
    ):
        with broker.connect() as connection:
            kafka.create_topic(connection, "live")
            kafka.create_topic(connection, "bulk", BULK_PARTITIONS)
        with producing(broker, "live", 100, pause_s=0.001) as latencies:
            wait_for(latencies, 1500)
        with producing(broker, "bulk", BULK_BYTES, BULK_PARTITIONS) as latencies:
            wait_for(latencies, 2 * BULK_PARTITIONS)

        yield broker, drive
        drive.delay_s = drive.bytes_per_s = 0


def bulk_share(broker, drive):
    """Floods the drive, and returns the share of its bandwidth that the records get."""
    drive.delay_s, drive.bytes_per_s = DELAY_S, BYTES_PER_S
    began = time.monotonic()
    with producing(broker, "bulk", BULK_BYTES, BULK_PARTITIONS) as latencies:
        wait_for(latencies, 250)
    return len(latencies) * BULK_BYTES / (time.monotonic() - began) / BYTES_PER_S


def test_a_small_record_takes_one_step(node):
    broker, drive = node
    drive.delay_s = STEP_S
    with live(broker) as latencies:
        wait_for(latencies, 40)
    assert 1 <= median(latencies) / STEP_S < 1.4


def test_no_record_waits_for_a_file(node):
    broker, drive = node
    with broker.connect(100) as connection:
        kafka.create_topic(connection, "one")
        kafka.create_topic(connection, "many", 64)
        drive.delay_s = STEP_S

        def steps(topic, partitions, value_bytes):
            sent = dict.fromkeys(range(partitions), record_batch([b"x" * value_bytes]))
            began = time.monotonic()
            assert not any(kafka.produce_errors(connection, topic, sent).values())
            return (time.monotonic() - began) / STEP_S

        assert max(steps("one", 1, 8000) for _ in range(100)) < 3, "a first record, and two rolls"
        commands.output(broker.binary, "topic", "delete", "bulk", "--yes", address=broker.address)
        assert steps("many", 64, 100) < 3


@pytest.mark.parametrize(("producers", "value_bytes"), [(16, 100), (1, 40_000), (1, 128_000)])
def test_a_drive_with_bandwidth_to_spare_takes_one_step(node, producers, value_bytes):
    broker, drive = node
    drive.delay_s = STEP_S
    with producing(broker, "bulk", value_bytes, producers, 0.002) as latencies:
        wait_for(latencies, 100 * producers)
    assert median(latencies) / STEP_S < 1.15


@pytest.mark.parametrize("filesystem", ["ext4", EAGER_EXT4])
def test_a_journal_on_its_own_drive_waits_for_no_bulk(args, directory, filesystem):
    (other := directory / "other").mkdir()
    with (
        slow_volume(other, filesystem) as (volume, journal_drive),
        warm_node(args, directory, filesystem, f"journal_dir={volume}") as (broker, drive),
    ):
        journal_drive.delay_s = STEP_S
        with live(broker) as latencies:
            assert bulk_share(broker, drive) >= 0.9
    assert quantiles(latencies, n=10)[-1] / STEP_S <= 1.2


def sleeps_of_shard(broker, samples):
    """The places in the kernel where the shard was found asleep."""
    threads = Path(f"/proc/{broker.process.pid}/task").iterdir()
    shard = next(it for it in threads if (it / "comm").read_text() == "core-0\n")

    places = Counter()
    for _ in range(samples):
        time.sleep(0.005)
        if "disk sleep" in (shard / "status").read_text():
            places[(shard / "wchan").read_text()] += 1
    return places


@pytest.mark.parametrize("filesystem", ["ext4", EAGER_EXT4, "xfs"])
def test_a_shard_does_not_sleep_in_the_filesystem(args, directory, filesystem):
    samples = 2000
    with warm_node(args, directory, filesystem) as (broker, drive):
        drive.delay_s = STEP_S
        with producing(broker, "bulk", 124_000, 2, 0.005), live(broker) as latencies:
            # The node first has to notice that the drive has become slow.
            wait_for(latencies, 30)
            blocked_in = sleeps_of_shard(broker, samples)

    steps = quantiles(latencies, n=10)[-1] / STEP_S
    print(f"asleep in {blocked_in.total() / samples:.1%} of the samples; p90 of {steps:.2f} steps")
    assert blocked_in.total() / samples <= 0.01, blocked_in
    # On any thread, the write itself waits while a commit writes the block with its inode.
    assert steps < 1.4 + logs_file_times(filesystem)


def test_at_most_a_megabyte_of_bulk_is_ahead_of_a_small_record(node):
    broker, drive = node
    with live(broker) as latencies:
        wait_for(latencies, 10)
        share = bulk_share(broker, drive)

    print(f"{drive.bytes_ahead_max:,.0f} bytes ahead, and bulk has {share:.2f} of the drive")
    assert 0 < drive.bytes_ahead_max <= 1e6
    assert share >= 0.7


def test_bulk_alone_gets_the_whole_drive(node):
    assert bulk_share(*node) >= 0.9
