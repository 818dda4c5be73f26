"""Attaching a topic on SeaweedFS takes about as many requests for ten times its bytes."""

from argparse import Namespace
from pathlib import Path

import pytest

from kit import bucket, kafka, operations
from kit.checks import running
from kit.highwater import Highwater
from kit.procedures import command
from kit.records import record_batch
from security.setup import SETTINGS
from tiering.tiered_topics import BEGAN_MS, TIERED, read, wait_for
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.ROOT_USER, *needs.SEAWEEDFS)]

# Each batch fills an object, so the larger topic has several levels of pages more.
BATCHES = {"small": 40, "large": 400}
VALUE = b"x" * 200_000


def requests(broker: Highwater) -> float:
    samples, _ = operations.samples(operations.get(broker, "/metrics"))
    return float(operations.total(samples, "highwater_tier_requests_total"))


def test_requests_do_not_grow_with_the_topic(args: Namespace, path: Path) -> None:
    with bucket.seaweedfs(path) as store:
        place = store.settings(is_direct=True)
        sets = [*place, *SETTINGS, "tier_object_bytes=256KiB", "tier_upload_interval_ms=500"]
        with running(args, sets=sets) as owner, owner.connect() as link:
            for topic, count in BATCHES.items():
                command(owner, "topic", "create", topic, *TIERED)
                for offset in range(count):
                    batch = record_batch([VALUE], timestamp=BEGAN_MS + offset)
                    assert kafka.produce(link, topic, batch) == (0, offset)
                wait_for(owner, "uploaded_end", count, topic)

        for is_earlier in (False, True):
            counts = []
            for topic, count in BATCHES.items():
                kept = count // 2 if is_earlier else count
                moment = ["--until", BEGAN_MS + kept - 1] if is_earlier else []
                with running(args, sets=[*SETTINGS, *(f"bucket.b.{it}" for it in place)]) as reader:
                    command(reader, "tier", "attach", topic, "--bucket=b", *moment)
                    counts.append(requests(reader))
                    assert read(reader, topic) == kept * [VALUE.decode()]
            print(f"    requests as of {'a moment' if is_earlier else 'now'}: {counts}")
            assert 0 < max(counts) <= 2 * min(counts), counts
