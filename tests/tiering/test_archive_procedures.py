"""Repairs, backups and remedies of the manual keep the records that only the bucket has.

tests/manual does the same for the procedures that the manual gives as code blocks.
"""

import contextlib
import json
import shutil
import signal
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

import pytest

from kit import commands, machine, procedures
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.procedures import command, wait_until_whole
from kit.records import now_ms
from kit.transactions import Producer
from kit.waiting import until
from tiering.tiered_history import EVENTS, RECORDS, STATES, TOPICS, History, Served, wait_for_tier
from tiering.tiered_topics import TIERED, read, tier

pytestmark = pytest.mark.gate

# Within the first batch of a segment, after its header.
FIRST_RECORD_AT = 4096 + 64


@contextlib.contextmanager
def node_on(args: Namespace, data_dir: Path, history: History) -> Iterator[Highwater]:
    sets = ["idle=sleep", "transaction_state_log_num_partitions=1", *history.sets]
    with running(args, data_dir, cores=1, sets=sets) as node:
        yield node


@contextlib.contextmanager
def tiered_node(args: Namespace, path: Path) -> Iterator[tuple[Highwater, History]]:
    history = History(path / "bucket")
    with node_on(args, path / "data", history) as node:
        history.create(node)
        yield node, history


@contextlib.contextmanager
def tiered_cluster(args: Namespace, path: Path) -> Iterator[tuple[Cluster, History]]:
    history = History(path / "bucket")
    with Cluster(args.binary, path, sets=history.sets) as cluster:
        history.create(cluster)
        wait_until_whole(cluster)
        yield cluster, history


def wait_for_problem(server: Served, words: str, topic: str = EVENTS) -> None:
    until(lambda: words in (tier(server, topic).get("problem") or ""),
          lambda: f"{words!r} in {tier(server, topic)}", interval_s=0.2)


def flip(path: Path, position: int) -> None:
    content = bytearray(path.read_bytes())
    content[position] ^= 1
    path.write_bytes(content)


def corrupt_log(data_dir: Path, topic: str) -> None:
    """Flips a bit in the first local record."""
    segments = sorted(data_dir.glob(f"topics/{topic}/*/0/[0-9]*.log"))
    flip(next(it for it in segments if any(it.read_bytes()[4096:FIRST_RECORD_AT])), FIRST_RECORD_AT)


def replace(directory: Path, backup: Path) -> None:
    shutil.rmtree(directory)
    backup.rename(directory)


def newest(chain: Path) -> Path:
    return max(it for it in chain.iterdir() if it.name.isdigit())


def wait_for_renewals(history: History) -> None:
    """Afterwards every earlier copy of the owner or of the bucket is recognizably old."""
    wanted = int(newest(history.bucket / "owner").name) + 3
    until(lambda: int(newest(history.bucket / "owner").name) >= wanted, "the owner renews")


def require_all_but_second_batch(node: Highwater, history: History) -> None:
    assert read(node, EVENTS, f"--max-records={RECORDS}") == [str(it) for it in range(RECORDS)]
    later = command(node, "consume", EVENTS, "-o", f"{2 * RECORDS}:end").split()
    assert later == [str(it) for it in range(2 * RECORDS, history.count)], later
    assert read(node, STATES) == [str(it) for it in range(history.count)]


def test_a_cluster_outlasts_restarts_and_unclean_stops(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        for node in cluster.nodes:
            command(cluster, "cluster", "can-stop", node, "--wait")
            procedures.restart(cluster, node)
        history.require_kept(cluster)

        # Without node 3, the elections are in doubt.
        for returning in ([1, 2, 3], [1, 2]):
            history.produce(cluster)
            cluster.kill()
            cluster.start_again(returning)
            history.require_kept(cluster)


def test_a_corrupt_member_is_repaired_and_its_disk_replaced(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        history.commit(cluster)
        command(cluster, "config", "set", EVENTS, "local.retention.bytes=-2")
        history.produce(cluster)
        wait_until_whole(cluster)
        cluster[3].stop()
        for topic in (*TOPICS, "__consumer_offsets", "__cluster_metadata"):
            corrupt_log(path / "3", topic)
        (path / "3/vote").unlink()
        assert commands.log_verify(args.binary, path / "3").damages

        cluster.start_again([3])
        procedures.scrub(cluster, 3)
        history.move(cluster, "3,1,2")
        history.require_records(cluster)
        command(cluster, "config", "set", EVENTS, "local.retention.bytes=0")
        history.require_kept(cluster)

        cluster[3].kill()
        shutil.rmtree(path / "3")
        procedures.replace_disk(cluster, 3)
        history.move(cluster, "3,1,2")
        history.require_kept(cluster)
        history.require_group(cluster)


def test_local_corruption_of_uploaded_records_heals(args: Namespace, path: Path) -> None:
    with tiered_node(args, path) as (node, history):
        command(node, "config", "set", EVENTS, "local.retention.bytes=-2")
        history.produce(node)
        wait_for_tier(node, EVENTS, "uploaded_end", history.count)
        node.stop()
        corrupt_log(path / "data", EVENTS)

        node.start_again()
        command(node, "log", "scrub")
        wait_for_tier(node, EVENTS, "local_start", history.count)
        command(node, "config", "set", EVENTS, "local.retention.bytes=0")
        history.require_kept(node)


def test_local_corruption_before_the_upload_costs_only_the_hole(
    args: Namespace, path: Path
) -> None:
    with tiered_node(args, path) as (node, history):
        command(node, "config", "set", EVENTS, "local.retention.bytes=-2",
                "remote.log.copy.disable=true")
        history.produce(node)
        history.produce(node)
        node.stop()
        corrupt_log(path / "data", EVENTS)
        node.start_again()
        command(node, "config", "set", EVENTS, "local.retention.bytes=0",
                "remote.log.copy.disable=false")
        wait_for_problem(node, "local log is corrupt")

        command(node, "tier", "accept-loss", EVENTS, "--yes")
        # The corrupt segment stays until the next record has begun a new one.
        wait_for_tier(node, EVENTS, "uploaded_end", history.count)
        history.extend(node)
        require_all_but_second_batch(node, history)


def test_accepting_lost_commits_keeps_the_history(args: Namespace, path: Path) -> None:
    with tiered_node(args, path) as (node, history):
        command(node, "consume", EVENTS, "--group=lost", "--from-beginning", "--max-records=1")
        history.commit(node)
        node.stop()
        corrupt_log(path / "data", "__consumer_offsets")
        node.start_again()

        until(lambda: json.loads(command(node, "group", "accept-loss", "--json"))["is_damaged"],
              "the loss is reported")
        command(node, "group", "accept-loss", "--execute")
        wait_for_tier(node, "__consumer_offsets", "lag_bytes", 0)
        history.require_group(node)
        history.require_kept(node)


def test_a_deleted_topic_comes_back_from_the_bucket(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        moment = ("--until", now_ms())
        for topic in TOPICS:
            command(cluster, "topic", "delete", topic, "--yes")
        command(cluster, "tier", "attach", *TOPICS, *moment, "--prefix=old-")
        history.require_records(cluster, "old-")

        for topic in TOPICS:
            words = ("--set", history.url, *moment, "--topic", topic, "--yes")
            command(cluster, "cluster", "restore", *words)
            command(cluster, "config", "set", topic, "remote.storage.enable=true")
        command(cluster, "config", "set", EVENTS, "local.retention.bytes=0")
        history.require_kept(cluster)


def test_a_deleted_topic_comes_back_from_quarantine(args: Namespace, path: Path) -> None:
    with tiered_node(args, path) as (node, history):
        command(node, "config", "set", EVENTS, "local.retention.bytes=-2")
        history.produce(node)
        for topic in TOPICS:
            command(node, "topic", "delete", topic, "--yes")
        node.stop()
        for entry in list(path.glob("data/quarantine/*-deleted-*")):
            command(node, "log", "quarantine", "restore", path / "data", entry.name)
        node.start_again()
        history.require_records(node)
        command(node, "config", "set", EVENTS, "local.retention.bytes=0")
        history.require_kept(node)


def test_a_backup_of_all_nodes_continues_after_the_uploads(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        cluster.stop()
        backups = {it: shutil.copytree(it, it.with_suffix(".backup")) for it in cluster.data_dirs}
        cluster.start_again(list(cluster.nodes))
        # The bucket gets later leader epochs than the backup will begin with.
        for nodes in ("3,1,2", "2,3,1", "1,2,3"):
            history.move(cluster, nodes)
        history.extend(cluster)
        wait_for_renewals(history)
        cluster.kill()

        for data_dir, backup in backups.items():
            replace(data_dir, backup)
        before = history.files()
        cluster.start_again(list(cluster.nodes))
        history.produce(cluster)
        wait_for_problem(cluster, "tier claim")
        history.require_records(cluster)
        assert history.files() == before

        command(cluster, "tier", "claim", "--yes")
        history.require_kept(cluster)
        wait_until_whole(cluster)


def test_a_drill_on_a_backup_leaves_production_alone(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (production, history):
        history.commit(production)
        production[1].stop()
        shutil.copytree(path / "1", path / "spare")
        production.start_again([1])
        history.extend(production)

        address = f"127.0.0.1:{machine.free_port()}"
        words = ("--data-dir", path / "spare", "--address", address, "--execute")
        commands.output(args.binary, "cluster", "recover", *words)
        with node_on(args, path / "spare", history) as spare:
            history.require_records(spare)
            command(spare, "produce", EVENTS, "--message=drill")
            wait_for_problem(spare, "cluster recover")
            command(spare, "config", "set", EVENTS, "retention.ms=1")
            command(spare, "topic", "delete", STATES, "--yes")
            wait_for_renewals(history)
            history.require_kept(production)
    history.require_restorable(args.binary)


def test_lost_replicas_continue_at_the_end_of_the_bucket(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        history.move(cluster, "2,3")
        history.extend(cluster)
        cluster[1].stop()
        cluster.kill()

        before = history.files()
        commands.output(args.binary, "cluster", "recover", "--data-dir", path / "1", "--execute")
        cluster.start_again([1])
        history.require_records(cluster[1])
        history.produce(cluster[1])
        wait_for_problem(cluster[1], "cluster recover")
        assert history.files() == before

        command(cluster[1], "tier", "claim", "--yes")
        history.require_kept(cluster[1])


def test_only_one_of_two_histories_writes(args: Namespace, path: Path) -> None:
    with tiered_cluster(args, path) as (cluster, history):
        survivor = cluster[1]
        cluster.stop()
        commands.output(args.binary, "cluster", "recover", "--data-dir", path / "1", "--execute")
        survivor.start_again()
        command(survivor, "tier", "claim", "--yes")
        history.extend(survivor)

        # The old nodes are a majority of the old voters, so they serve clients.
        cluster.start_again([2, 3])
        command(cluster[2], "produce", EVENTS, "--message=unwanted")
        wait_for_problem(cluster[2], "another cluster")
        history.require_kept(survivor)

        for node in (2, 3):
            cluster[node].kill()
            shutil.rmtree(cluster[node].data_dir)
        for node in (2, 3):
            command(survivor, "cluster", "join", "--data-dir", cluster[node].data_dir,
                    "--node-id", node, "--address", cluster.places[node - 1].peer_address)
            cluster.start_again([node])
        history.move(cluster, "2,3,1")
        history.require_kept(cluster)


def test_a_snapshot_started_beside_its_original_only_reads(args: Namespace, path: Path) -> None:
    with tiered_node(args, path) as (original, history):
        # With a renewal every 10 s, the copy is up before the original's next one.
        original.stop()
        renewal = newest(history.bucket / "owner")
        quick, original.sets = original.sets, [*original.sets, "tier_upload_interval_ms=100s"]
        original.start_again()
        until(lambda: newest(history.bucket / "owner") != renewal, "the owner renews")
        original.process.send_signal(signal.SIGSTOP)
        shutil.copytree(path / "data", path / "snapshot")
        original.process.send_signal(signal.SIGCONT)

        with running(args, path / "snapshot", cores=1, sets=original.sets) as copy:
            command(copy, "produce", EVENTS, "--message=drill")
            wait_for_problem(copy, "tier claim")

        original.stop()
        original.sets = quick
        original.start_again()
        history.require_kept(original)


def test_a_claim_reverses_a_restore_that_cut_transactions(args: Namespace, path: Path) -> None:
    def commit(value: str) -> None:
        assert producer.send(value) == producer.end(True) == 0
        values.append(value)
        wait_for_tier(former, "ledger", "local_start", 2 * len(values))

    def plan() -> str:
        return str(commands.run(args.binary, *restore, "--dry-run", "--json",
                                address=former.address).stdout)

    with tiered_node(args, path) as (former, history):
        restore = ("cluster", "restore", "--set", history.url)
        checkpoints = history.bucket / "checkpoints"
        command(former, "topic", "create", "ledger", *TIERED)
        producer, values = Producer(former.address, "job", "ledger", is_v2=True), list[str]()
        assert producer.init() == 0
        commit("kept")
        committed_ms = now_ms()
        history.extend(former)
        until(lambda: (json.loads(plan())["checkpoint_timestamp"] or 0) > committed_ms,
              "a checkpoint", interval_s=0.2)
        (path / "checkpoints").mkdir()
        shutil.copy(newest(checkpoints), path / "checkpoints")

        # The node ends after an upload, and before the checkpoint that would cover it.
        commit("cut")
        former.kill()
        replace(checkpoints, path / "checkpoints")
        with node_on(args, path / "new", history) as new:
            command(new, *restore, "--yes")
            assert read(new, "ledger") == ["kept"]
            # Meanwhile the new owner replaces the backup of the compacted topic.
            wait_for_renewals(history)
            wait_for_tier(new, STATES, "lag_bytes", 0)

        former.start_again()
        wait_for_problem(former, "another cluster")
        command(former, "tier", "claim", "--yes")
        commit("later")
        assert read(former, "ledger") == values
        history.require_kept(former)


def test_a_fenced_node_gets_a_new_bucket_and_attaches_the_former(
    args: Namespace, path: Path
) -> None:
    with tiered_node(args, path) as (fenced, history):
        with node_on(args, path / "new", history) as new:
            command(new, "cluster", "restore", "--set", history.url, "--yes")
        wait_for_problem(fenced, "another cluster")

        fenced.stop()
        other = History(path / "other", history.count)
        fenced.sets += [other.url, f"bucket.former.{history.url}"]
        fenced.start_again()
        refusal = command(fenced, "tier", "claim", "--new", "--yes", code=1)
        assert f"{history.count} records of {EVENTS}: only the former bucket" in refusal
        command(fenced, "tier", "claim", "--new", "--yes", "--accept-loss")
        other.extend(fenced)
        command(fenced, "tier", "attach", "--bucket=former", *TOPICS, "--prefix=old-")
        history.require_records(fenced, "old-")
        assert read(fenced, EVENTS) == [str(it) for it in range(history.count, other.count)]
        command(fenced, "tier", "verify", "--set", other.url)


def test_an_old_copy_of_a_lost_bucket_costs_only_the_gap(args: Namespace, path: Path) -> None:
    with tiered_node(args, path) as (node, history):
        node.stop()
        shutil.copytree(history.bucket, path / "stale")
        node.start_again()
        history.extend(node)
        wait_for_renewals(history)
        node.stop()
        replace(history.bucket, path / "stale")

        node.start_again()
        history.produce(node)
        wait_for_problem(node, "is older")
        command(node, "tier", "claim", "--yes")
        wait_for_problem(node, "but this log starts at")
        command(node, "tier", "accept-loss", EVENTS, "--yes")
        history.extend(node)
        require_all_but_second_batch(node, history)


def test_a_corrupt_head_is_put_back_or_deleted(args: Namespace, path: Path) -> None:
    def corrupt_newest_head() -> Path:
        node.stop()
        (topic_id,) = (path / "data/topics" / EVENTS).iterdir()
        (heads,) = history.bucket.glob(f"topics/{topic_id.name}.*/0/heads")
        flip(newest(heads), 10)
        node.start_again()
        wait_for_problem(node, "corrupt")
        return newest(heads)

    with tiered_node(args, path) as (node, history):
        flip(corrupt_newest_head(), 10)
        history.require_kept(node)

        corrupt_newest_head().unlink()
        command(node, "tier", "accept-loss", EVENTS, "--yes")
        history.extend(node)
        require_all_but_second_batch(node, history)
