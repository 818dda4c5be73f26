"""No request takes a node past its memory, and a node can start with all that it has accepted.

The node has 256 MiB, which the kernel enforces, and the smallest pools.
"""

import contextlib
import re
from compression import zstd
from pathlib import Path

import pytest

from careless import memory_limit, oversized
from careless.oversized import LARGE
from kit import kafka
from kit.checks import running
from kit.messages import SCHEMAS, call, errors, values
from kit.protocol import Error
from kit.records import record_batch, with_right_crc
from kit.waiting import until

MIB = 1 << 20
MEMORY_BYTES, FRAME_BYTES = 256 * MIB, 16 * MIB
# The pools of one request: receive buffers, responses, their records, and the tail cache.
POOLS_BYTES = (32 + 16 + 32 + 16) * MIB
SETS = ["group_initial_rebalance_delay_ms=0", "offsets_topic_partitions=1", "journal_bytes=4MiB",
        "transaction_state_log_num_partitions=1", "log_level=error"]
# The search for the largest accepted request ends within this factor.
PRECISION = 1.2
POLICY_VIOLATION = 44
WITH_ARRAYS = [it.name for it in SCHEMAS.values() if any(oversized.fillings(it))]


@contextlib.contextmanager
def small_node(args, sets=()):
    with memory_limit.enforced(MEMORY_BYTES, wants_rlimit=False) as limit:
        # RLIMIT_DATA also counts untouched memory, and a node does not fit its defaults to it.
        if limit.kind != "cgroup":
            pytest.skip("the test may not create a cgroup")
        command = [*limit.prefix, args.binary]
        with running(args, cores=1, sets=[*SETS, *sets], command=command) as node:
            yield node


@contextlib.contextmanager
def growth_below(node, bytes_max, what):
    # This resets the peak.
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    before = node.resident_bytes()
    yield
    assert node.is_running(), f"{what} has ended the node"
    grown = node.resident_bytes_max() - before
    assert grown < bytes_max, f"{what} has taken {grown // MIB} MiB"


def send_largest(node, request):
    """Begins with a full frame, and closes in on the largest request that gets a response."""
    count = (FRAME_BYTES - 4096 - len(request.head + request.tail)) // len(request.entry)
    count = min(count, 600_000)
    answered, rejected = 1, count
    while True:
        with growth_below(node, POOLS_BYTES, f"{request.filling}, {count} times,"):
            if oversized.is_answered(node.connect(120), request.filling, request.body(count)):
                answered = count
            else:
                rejected = count
        if rejected <= answered * PRECISION + 1:
            return
        count = max(answered + 1, int((answered * rejected) ** 0.5))


@pytest.mark.gate
@pytest.mark.parametrize("api", WITH_ARRAYS)
def test_no_request_outgrows_the_memory(args, api):
    with small_node(args) as node:
        with node.connect() as connection:
            known = oversized.create_large_objects(connection)
        for filling in oversized.fillings(SCHEMAS[api]):
            send_largest(node, oversized.Request(filling, *known))
        with node.connect() as connection:
            assert kafka.api_versions(connection)


@pytest.mark.middle
def test_repeated_offsets_do_not_outgrow_the_memory(args):
    with small_node(args) as node, node.connect() as connection:
        oversized.create_large_objects(connection)

        topics = [{"name": LARGE, "partition_indexes": [0, 499] * 25_000}]
        response = call(connection, "OffsetFetch", 1, group_id=LARGE, topics=topics)
        assert sorted(set(values(response, "metadata"))) == ["", "m" * 4000]

        with pytest.raises(ConnectionError):
            call(connection, "OffsetFetch", 8, groups=[{"group_id": LARGE}] * 10_000)
        node.line(lambda line: "half of all receive_buffers_mb" in line, 10, "name the limit")


@pytest.mark.middle
def test_a_node_starts_with_all_partitions_that_it_has_accepted(args):
    def create(connection, name):
        topic = {"name": name, "num_partitions": 200, "replication_factor": 1}
        return call(connection, "CreateTopics", 7, topics=[topic], timeout_ms=60_000)["topics"][0]

    with small_node(args, ["first_segment_bytes=64KiB"]) as node:
        with node.connect(120) as connection:
            names = []
            while not (result := create(connection, f"t{len(names)}"))["error_code"]:
                names.append(result["name"])
                batches = dict.fromkeys(range(200), record_batch())
                assert not any(kafka.produce_errors(connection, names[-1], batches).values())
            assert len(names) >= 10
            assert result["error_code"] == POLICY_VIOLATION
            assert "partition_memory_bytes" in result["error_message"]

        node.kill()
        node.start_again()
        assert node.resident_bytes_max() < MEMORY_BYTES / 2
        with node.connect() as connection:
            oversized.succeed(connection, "FindCoordinator", 4, coordinator_keys=["still-possible"])
            deleted = call(connection, "DeleteTopics", 4, topic_names=names[:2], timeout_ms=60_000)
            assert not errors(deleted)
            assert not create(connection, "again")["error_code"]


def zstd_batch(value_bytes):
    """Its window has 128 MiB."""
    plain = record_batch([bytes(value_bytes)])
    compressor = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 27})
    batch = bytearray(plain[:61] + compressor.compress(plain[61:]) + compressor.flush())
    batch[8:12], batch[22] = (len(batch) - 12).to_bytes(4), 4
    return with_right_crc(bytes(batch))


def produce(connection, batch):
    data = [{"name": "t", "partition_data": [{"index": 0, "records": batch}]}]
    return errors(call(connection, "Produce", 9, acks=-1, timeout_ms=60_000, topic_data=data))


@pytest.mark.middle
def test_a_large_zstd_window_is_freed_or_rejected(args):
    batch = zstd_batch(100 * MIB)
    with running(args, cores=1) as node, node.connect() as connection:
        kafka.create_topic(connection, "t", 1)
        before = node.resident_bytes()
        assert not produce(connection, batch)
        assert node.resident_bytes_max() > before + 90 * MIB
        until(lambda: node.resident_bytes() < before + 30 * MIB, "the window is freed")

    with small_node(args) as node, node.connect() as connection:
        kafka.create_topic(connection, "t", 1)
        assert not produce(connection, zstd_batch(MIB))
        with growth_below(node, 32 * MIB, "the batch"):
            assert produce(connection, batch) == {Error.MESSAGE_TOO_LARGE}


@pytest.mark.middle
def test_the_heaps_of_glibc_follow_the_shards_and_not_the_threads(args):
    with running(args, cores=2) as node, node.connect() as connection:
        kafka.create_topic(connection, "t", 64)
        batches = dict.fromkeys(range(64), record_batch([bytes(50_000)]))
        assert not any(kafka.produce_errors(connection, "t", batches).values())
        process = Path(f"/proc/{node.process.pid}")
        assert len(list((process / "task").iterdir())) > 8

        # Each heap but the first is a reserved range that ends at a multiple of 64 MiB.
        maps = (process / "maps").read_text()
        reserved = re.findall(r"^(\w+)-(\w+) ---p 0+ 00:00 0 *$", maps, re.MULTILINE)
        ranges = [(int(start, 16), int(end, 16)) for start, end in reserved]
        heaps = [end for start, end in ranges if end % (64 * MIB) == 0 and end - start > 16 * MIB]
        assert len(heaps) <= 2
