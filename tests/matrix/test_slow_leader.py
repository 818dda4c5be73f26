"""Our clients ask other nodes who leads when a response is overdue, but keep a healthy leader."""

import contextlib
import re
import time
from collections import Counter

import pytest

from kit import kafka, machine
from kit.waiting import until
from matrix.relay import FETCH_KEY, PRODUCE_KEY
from matrix.stage import Shape, Stage
from matrix.workload import LIMIT_S
from matrix.workloads.rust_clients import CONSUMERS, PRODUCERS, TOPIC, RustClients
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.QUICK_BUILD)]

# Several times as long as the clients wait before they ask, and less than the member's session.
DELAY_S = 3
# With one replica, not even a busy machine moves a leader.
SHAPE = Shape(replication_factor=1, has_relay=True)
PARTITION = 0
# More records than a producer gets for one partition during the delay.
BEYOND_BACKLOG = 110


def counts_of(load):
    progress = load.progress()
    return {role: progress[role, PARTITION] for role in (*PRODUCERS, *CONSUMERS)}


def wait_for_records(load, count):
    before = counts_of(load)

    def have_all_gone_on():
        return all(now >= before[role] + count for role, now in counts_of(load).items())

    until(have_all_gone_on, f"each client has {count} more records", LIMIT_S)


def connections_of(requests):
    return {key: {it.connection for it in requests if it.data.startswith(key)}
            for key in (PRODUCE_KEY, FETCH_KEY)}


def test_a_slow_leader_gets_no_new_connection_and_no_batch_twice(args):
    with (
        machine.directory("slow-leader", keep_failed=True) as directory,
        Stage(args.binary, directory, SHAPE) as stage,
        contextlib.closing(RustClients(stage, [], args.seed)) as load,
    ):
        load.start()
        relay = stage.sites[0].relay
        with load.cluster[1].connect() as connection:
            leader = kafka.leaders(connection, TOPIC)[PARTITION]
        relay.watch(leader)
        wait_for_records(load, 20)
        before = relay.watch(leader)
        assert [len(it) for it in connections_of(before).values()] == [2, 2], "one for each client"

        relay.delay([leader])
        # The first half lets the responses arrive that were under way.
        time.sleep(DELAY_S / 2)
        stalled = counts_of(load)
        time.sleep(DELAY_S / 2)
        assert counts_of(load) == stalled, "responses pass the relay"
        relay.delay([])
        wait_for_records(load, BEYOND_BACKLOG)
        after = relay.watch(leader)

        assert connections_of(after) == connections_of(before)
        sent = Counter(re.findall(rb"(?:polling|async)-\d+", b"".join(
            it.data for it in before + after if it.data.startswith(PRODUCE_KEY)
        )))
        assert len(sent) >= len(PRODUCERS) * BEYOND_BACKLOG
        assert [value for value, count in sent.items() if count > 1] == []
        load.check()
