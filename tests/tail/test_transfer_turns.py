"""Large requests and responses of many connections, beside small records."""

import contextlib
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kit import kafka
from kit.checks import running
from kit.records import record_batch
from tail.turn_meter import MARKS, check, turn_meter

pytestmark = MARKS
CONNECTIONS, SENDING_S = 16, 0.05
# Large requests and responses move in slices of 256 KiB.
TURN_BYTES_MAX = 512 << 10


# Only under epoll does the meter count the bytes that the shard receives.
@pytest.mark.parametrize("driver", ["auto", "epoll"])
def test_bulk_producers_and_consumers_make_no_long_turn(args, driver):
    sets = [f"io_driver={driver}"]
    large, small = (record_batch([bytes(it)]) for it in (900_000, 100))
    with (
        turn_meter() as meter,
        running(args, cores=1, sets=sets, environment=meter.environment) as broker,
        contextlib.ExitStack() as stack, ThreadPoolExecutor(CONNECTIONS) as threads,
    ):
        connections = [stack.enter_context(broker.connect()) for _ in range(CONNECTIONS)]
        kafka.create_topic(connections[0], "bulk", CONNECTIONS)
        kafka.create_topic(connections[0], "live")

        def together(request):
            """All requests are there when the shard looks again."""
            broker.process.send_signal(signal.SIGSTOP)
            responses = threads.map(request, range(CONNECTIONS))
            time.sleep(SENDING_S)
            broker.process.send_signal(signal.SIGCONT)
            return list(responses)

        def burst(_):
            assert kafka.produce(connections[0], "live", small)[0] == 0
            (_, offset), *_ = together(lambda it: kafka.produce(connections[it], "bulk", large, it))
            fetched = together(lambda it: kafka.fetch(connections[it], "bulk", it, offset))
            assert all(len(records) == len(large) for *_, records in fetched)

        worst = meter.measure(broker, burst)
        check(worst)
        assert 0 < worst.turn.transferred_bytes <= TURN_BYTES_MAX
