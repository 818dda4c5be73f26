"""A consumer of cold history, on a drive in slow motion that serves requests in parallel."""

import time

import pytest

from kit import kafka
from kit.checks import running
from kit.records import record_batch
from kit.waiting import until
from suite import needs
from tail.producers import producing
from tail.slow_device import slow_volume

pytestmark = [
    pytest.mark.gate, pytest.mark.alone,
    pytest.mark.needs(needs.ROOT_USER, needs.OWN_PROCESS, needs.RING),
    pytest.mark.needs(needs.Package("/sbin/mkfs.xfs", "xfsprogs")),
]

STEP_S, MIB = 0.1, 1 << 20
BATCH, BATCHES = record_batch([b"x" * 120_000]), 2000


def mib_per_step(broker, topic):
    began, offset = time.monotonic(), 0
    with broker.connect(100) as connection:
        while offset < BATCHES:
            error, _, _, data = kafka.fetch(connection, topic, 0, offset, MIB)
            assert error == 0
            offset += len(data) // len(BATCH)
    return BATCHES * len(BATCH) / MIB / ((time.monotonic() - began) / STEP_S)


def test_a_cold_consumer_keeps_most_of_its_rate_beside_a_producer(args, directory):
    options = {"cores": 1, "sets": ["scrub_mb_per_second=0"]}
    with slow_volume(directory, "xfs") as (volume, drive):
        with running(args, volume / "data", **options) as broker, broker.connect() as connection:
            for topic in ("first", "second"):
                kafka.create_topic(connection, topic)
                for _ in range(BATCHES):
                    assert kafka.produce(connection, topic, BATCH)[0] == 0
            kafka.create_topic(connection, "live")

        # Only a restart empties the cache.
        with running(args, volume / "data", **options) as broker:
            with producing(broker, "live", 100, pause_s=0.001) as latencies:
                until(lambda: len(latencies) >= 1500, "the journal is warm", 120)

            drive.delay_s = drive.read_delay_s = STEP_S
            with producing(broker, "live", 100, pause_s=0.02) as latencies:
                until(lambda: len(latencies) >= 30, "the node knows the drive's latency", 120)
                beside = mib_per_step(broker, "first")
            alone = mib_per_step(broker, "second")
            drive.delay_s = drive.read_delay_s = 0

    print(f"MiB per step: {alone:.1f} alone, {beside:.1f} beside a producer")
    assert alone >= 4
    assert beside >= 0.7 * alone
