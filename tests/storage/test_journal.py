"""Kills a broker whose journal has acknowledged records, damages that, and starts it again.

Every record has to be served as it was sent, or be answered with KAFKA_STORAGE_ERROR; none of its
offsets is given out again, and `log verify` tells the same beforehand.
"""

import os
import random
import re
import shutil
import time

import pytest

from kit import commands, kafka, operations
from kit.checks import running
from kit.highwater import Highwater, refused_start
from kit.protocol import Error
from kit.records import batches, record_batch
from kit.waiting import until

pytestmark = pytest.mark.middle

TOPIC, PARTITIONS = "sensors", 24
BLOCK = 4096
UNSETTLED_BYTES = 100_000
SETS = ["journal_bytes=2097152", "journal_settle_ms=600000"]
# Nothing tells when the ledger has its marks: it has `ledger_lag_ms` for that.
QUIET_S = 0.5


def value(partition, offset):
    return f"{partition}:{offset}:".encode() * 20


def produce_to_all(connection, offset):
    sent = {partition: record_batch([value(partition, offset)]) for partition in range(PARTITIONS)}
    errors = kafka.produce_errors(connection, TOPIC, sent)
    assert not any(errors.values()), f"errors {errors}"


def begin(broker):
    with broker.connect() as connection:
        kafka.create_topic(connection, TOPIC, PARTITIONS)
        produce_to_all(connection, 0)


def kill_with_journal(args, data_dir):
    """Of a directory that was begun; how many records each partition has then."""
    with Highwater(args.binary, data_dir, sets=SETS) as broker, broker.connect() as connection:
        end = 1

        def has_enough():
            nonlocal end
            produce_to_all(connection, end)
            end += 1
            values, _ = operations.samples(operations.get(broker, "/metrics"))
            return operations.total(values, "highwater_journal_unsettled_bytes") > UNSETTLED_BYTES

        until(has_enough, "the journals have records", interval_s=0)
        time.sleep(QUIET_S)
        broker.kill()
    return end


def count_refused(broker, end):
    """Asks for every record."""
    refused = 0
    with broker.connect() as connection:
        for partition in range(PARTITIONS):
            told = kafka.list_offset(connection, TOPIC, partition, kafka.LATEST)
            assert told == end, f"partition {partition} ends at {told}, not {end}"
            for offset in range(end):
                error, _, _, data = kafka.fetch(connection, TOPIC, partition, offset, wait_ms=0)
                if error == Error.KAFKA_STORAGE_ERROR:
                    refused += 1
                else:
                    first = next(iter(batches(data)), None)
                    assert first == (offset, [value(partition, offset)]), f"{error}, {first}"
    return refused


def change_block(path, rng, change):
    data = bytearray(path.read_bytes())
    at = rng.choice([at for at in range(0, len(data), BLOCK) if data[at]])
    data[at : at + BLOCK] = change(data[at : at + BLOCK])
    path.write_bytes(data)


def flip(block, rng):
    block[rng.randrange(BLOCK)] ^= 1 << rng.randrange(8)
    return block


DAMAGES = {
    "a flipped bit": lambda path, rng: change_block(path, rng, lambda block: flip(block, rng)),
    "a block of zeros": lambda path, rng: change_block(path, rng, lambda _: bytes(BLOCK)),
    "a block of noise": lambda path, rng: change_block(path, rng, lambda _: rng.randbytes(BLOCK)),
    "a file cut short": lambda path, rng: os.truncate(path, rng.randrange(3 * BLOCK)),
}


def test_damage_is_a_hole_and_another_number_of_cores_is_none(args, directory):
    base, rng = directory / "base", random.Random(args.seed)
    with running(args, base) as broker:
        begin(broker)
    end = kill_with_journal(args, base)
    for name, damage in {"nothing": None, **DAMAGES}.items():
        data_dir = shutil.copytree(base, directory / name)
        if damage:
            damage(max(data_dir.glob("journal/core-*")), rng)
        told = commands.log_verify(args.binary, data_dir).told
        lost = sum(hole["to"] - hole["from"] for one in told for hole in one.get("holes", []))
        # Zeros in the place of the last block cannot be told from an older copy of the file.
        accepted = []
        if "journal-mismatch" in str(told):
            said = refused_start(args.binary, data_dir, "old copy")
            accepted = re.findall(r"accept_lost_journal=\d+", said)
        with running(args, data_dir, cores=1, sets=accepted) as broker:
            refused = count_refused(broker, end)
        print(f"    {name}: {refused} of {end * PARTITIONS} records are refused")
        assert refused == lost, f"log verify has missed {lost}"
        assert damage or not refused


def test_a_missing_journal_stops_the_node_and_loses_nothing(args, directory):
    data_dir, own, moved = directory / "data", directory / "own", directory / "moved"
    refused_start(args.binary, data_dir, "journal_dir", "mount", sets=[f"journal_dir={own}"])
    refused_start(args.binary, data_dir, "an empty directory", sets=[f"journal_dir={directory}"])
    assert not (data_dir / "journal").is_symlink()
    own.mkdir()
    with running(args, data_dir, sets=[*SETS, f"journal_dir={own}"]) as broker:
        begin(broker)
    end = kill_with_journal(args, data_dir)
    assert "entry" in commands.output(args.binary, "log", "dump", data_dir / "journal")

    own.rename(moved)
    refused_start(args.binary, data_dir, own, "mount")
    own.mkdir()
    said = refused_start(args.binary, data_dir, own, "missing")
    assert "journal-mismatch" in str(commands.log_verify(args.binary, data_dir).told)
    assert "missing" in commands.run(args.binary, "doctor", "--data-dir", data_dir).stdout

    without = shutil.copytree(data_dir, directory / "without")
    shutil.copytree(moved, without / "journal", dirs_exist_ok=True)
    max(without.glob("journal/core-*")).unlink()
    refused_start(args.binary, without, "incomplete", sets=["accept_lost_journal=1"])
    with running(args, without, sets=re.findall(r"accept_lost_journal=\d+", said)) as broker:
        assert count_refused(broker, end) > 0
    with running(args, data_dir, sets=[*SETS, f"journal_dir={moved}"]) as broker:
        assert count_refused(broker, end) == 0


def test_doctor_checks_the_configured_journal_directory(args, directory):
    own, config = directory / "own", directory / "node.toml"
    config.write_text(f'journal_dir = "{own}"\n')

    def doctor():
        words = ("doctor", "--config", config, "--data-dir", directory / "data")
        return commands.run(args.binary, *words).stdout

    assert re.search("PROBLEM +journal directory.*mount", doctor())
    own.mkdir()
    assert re.search("ok +journal directory.*journal barrier", doctor(), re.DOTALL)
    assert not list(own.iterdir())
    (own / "other").touch()
    assert "choose an empty directory" in doctor()


def test_no_other_node_and_no_copy_takes_a_journal(args, directory):
    data_dir, own = directory / "data", directory / "own"
    own.mkdir()
    sets = [*SETS, f"journal_dir={own}"]
    with running(args, data_dir, sets=sets) as broker:
        begin(broker)
        refused_start(args.binary, directory / "other", "another process", sets=sets)
    backup = shutil.copytree(data_dir, directory / "backup", symlinks=True)
    end = kill_with_journal(args, data_dir)

    copy = shutil.copytree(data_dir, directory / "copy", symlinks=True)
    refused_start(args.binary, copy, "belongs to the data directory", data_dir)

    (data_dir / "journal").unlink()
    for other, reason in ((directory / "other", "belongs to node 1"), (backup, "newer than")):
        refused_start(args.binary, other, reason, sets=sets)
        (other / "journal").unlink()
    with running(args, data_dir, sets=sets) as broker:
        assert count_refused(broker, end) == 0


def test_the_journal_moves_only_after_a_clean_stop(args, directory):
    data_dir, own = directory / "data", directory / "own"
    own.mkdir()
    with running(args, data_dir, sets=SETS) as broker:
        begin(broker)
    end = kill_with_journal(args, data_dir)

    for has_moved in (False, True):
        with running(args, data_dir, sets=[*SETS, f"journal_dir={own}"]) as broker:
            assert count_refused(broker, end) == 0
        assert any(own.glob("owner-*")) == has_moved
