"""Small records beside bulk, on a drive in slow motion."""

import time
from collections import Counter
from pathlib import Path
from statistics import median, quantiles

import pytest

from kit import kafka
from kit.checks import running
from kit.waiting import until
from suite import needs
from tail.producers import producing
from tail.slow_device import slow_volume

pytestmark = [
    pytest.mark.full, pytest.mark.alone,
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
    """A broker whose journal is zeroed and whose partitions have files, and its drive."""
    with (
        slow_volume(directory, request.param) as (volume, drive),
        running(args, volume / "data", cores=1, sets=["scrub_mb_per_second=0"]) as broker,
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


def test_a_shard_does_not_sleep_in_the_filesystem(node):
    broker, drive = node
    threads = Path(f"/proc/{broker.process.pid}/task").iterdir()
    shard = next(it for it in threads if (it / "comm").read_text() == "core-0\n")
    samples, blocked_in = 2000, Counter()

    drive.delay_s = STEP_S
    with producing(broker, "bulk", 124_000, 2, 0.005), live(broker) as latencies:
        for _ in range(samples):
            time.sleep(0.005)
            if "disk sleep" in (shard / "status").read_text():
                blocked_in[(shard / "wchan").read_text()] += 1

    assert blocked_in.total() / samples <= 0.01, blocked_in
    assert quantiles(latencies, n=10)[-1] / STEP_S < 1.4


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
