"""Producers that have one request in flight, each on a thread."""

import contextlib
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from kit import kafka, records
from kit.highwater import Highwater
from tail.slow_device import wake_on_time


@contextlib.contextmanager
def producing(
    broker: Highwater, topic: str, value_bytes: int, partitions: int = 1, pause_s: float = 0,
) -> Iterator[list[float]]:
    """Runs one producer per partition, and yields the growing list of latencies in seconds."""
    batch = records.record_batch([b"x" * value_bytes])
    latencies: list[float] = []
    has_ended = threading.Event()

    def produce(partition: int) -> None:
        wake_on_time()
        # With even pauses it would fall into step with the device.
        pauses = random.Random(partition)
        with broker.connect(100) as connection:
            while not has_ended.wait(pauses.uniform(0, 2 * pause_s)):
                began = time.monotonic()
                error, _ = kafka.produce(connection, topic, batch, partition)
                assert error == 0, f"a produce to {topic} failed with error {error}"
                latencies.append(time.monotonic() - began)

    with ThreadPoolExecutor(partitions) as threads:
        results = threads.map(produce, range(partitions))
        try:
            yield latencies
        finally:
            has_ended.set()
        list(results)
