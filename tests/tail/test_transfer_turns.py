"""Large requests and responses of many connections, beside small records."""

import contextlib
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from kit import kafka
from kit.checks import running
from kit.records import record_batch
from tail.turn_meter import MARKS, TURN_MS_MAX, turn_meter

pytestmark = MARKS
CONNECTIONS, SENDING_S = 16, 0.05


def test_bulk_producers_and_consumers_make_no_long_turn(args):
    large, small = (record_batch([bytes(it)]) for it in (900_000, 100))
    with (
        turn_meter(args.binary) as meter,
        running(args, cores=1, environment=meter.environment) as broker,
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

        # The first touch of the tail cache's pages costs more than the copies.
        for lap in range(30):
            burst(lap)
        assert 0 < meter.longest_ms(broker, burst) <= TURN_MS_MAX
