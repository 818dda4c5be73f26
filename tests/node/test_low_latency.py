"""`idle=spin` and `lock_memory`."""

import functools
import re
import resource
from pathlib import Path

import pytest

from kit.checks import running
from kit.highwater import refused_start
from kit.kafka import create_topic, produce
from kit.records import record_batch
from node import locked_memory
from suite import needs

pytestmark = pytest.mark.middle

RECORDS, WINDOWS = 30, 20


def status(directory, field):
    return int(re.search(rf"(?m)^{field}:\s*(\d+)", (directory / "status").read_text())[1])


@pytest.mark.alone
@pytest.mark.needs(needs.RING)
@pytest.mark.parametrize("idle", ["spin", "adaptive"])
def test_only_a_spinning_shard_stays_awake_during_its_writes(args, data_dir, idle):
    with (
        running(args, data_dir, cores=1, sets=[f"idle={idle}"]) as broker,
        broker.connect() as connection,
    ):
        create_topic(connection, "t")
        produce(connection, "t", record_batch())
        tasks = Path(f"/proc/{broker.process.pid}/task").iterdir()
        shard = next(task for task in tasks if (task / "comm").read_text() == "core-0\n")

        def sleeps_in_a_window():
            before = status(shard, "voluntary_ctxt_switches")
            for _ in range(RECORDS):
                assert produce(connection, "t", record_batch())[0] == 0
            return status(shard, "voluntary_ctxt_switches") - before

        sleeps = [sleeps_in_a_window() for _ in range(WINDOWS)]

    # The kernel also stops a thread for a lock that another process holds, so a few sleeps pass.
    per_record = sum(sleeps) / (WINDOWS * RECORDS)
    assert per_record < 0.1 if idle == "spin" else per_record > 0.5, sleeps


def may_lock_without_limit():
    capabilities = re.search(r"CapEff:\s*(\w+)", Path("/proc/self/status").read_text())[1]
    is_initial_namespace = "4294967295" in Path("/proc/self/uid_map").read_text()
    is_listed = int(capabilities, 16) >> locked_memory.CAP_IPC_LOCK & 1
    has_capability = is_initial_namespace and is_listed
    return has_capability or resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] < 0


@pytest.mark.skipif(not may_lock_without_limit(), reason="this user's locked memory is limited")
def test_locked_memory_is_what_the_node_has_used(args, data_dir):
    with (
        running(args, data_dir, cores=2, sets=["lock_memory=true"]) as broker,
        broker.connect() as connection,
    ):
        create_topic(connection, "t")
        for _ in range(20):
            assert produce(connection, "t", record_batch([bytes(500_000)]))[0] == 0
        usage = Path(f"/proc/{broker.process.pid}/smaps").read_text()

    mappings = re.findall(r"(?ms)^Rss:\s*(\d+).*?^VmFlags:(.*?)$", usage)
    locked_kb, unlocked_kb = (
        sum(int(rss) for rss, flags in mappings if (" lo " in flags) == wanted)
        for wanted in (True, False)
    )
    # The rings belong to the kernel, which never swaps them.
    assert unlocked_kb < locked_kb // 20, (locked_kb, unlocked_kb)
    assert locked_kb < 500_000, "it has made its reservations resident"


def test_a_limit_of_locked_memory_stops_the_start(args, data_dir):
    # It would be enough for the start, but not for what a node may allocate later.
    restrict = functools.partial(locked_memory.limit_to, 1 << 30)
    refused_start(args.binary, data_dir, "lock_memory is true", "ulimit -l unlimited",
                  sets=["lock_memory=true"], before=restrict)
