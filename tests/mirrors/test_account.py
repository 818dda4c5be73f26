"""The account of a mirror: all commands agree on what a switch would lose or change."""

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from kit import commands, kafka
from kit.checks import running
from kit.mirrors import Mirror
from kit.procedures import command
from kit.queues import ACCEPT, Worker
from kit.records import now_ms, record_batch
from kit.relay import Relay
from kit.transactions import Producer
from kit.waiting import until
from mirrors.sites import COMPACTED, PROMOTE, SETS, bounds, commit, committed, metric, sites, write

pytestmark = pytest.mark.middle

DRY_RUN = ("promote", "--idle=100ms", "--dry-run")


def document(mirror, *words, code=0):
    return json.JSONDecoder().raw_decode(mirror.run(*words, "--json", code=code))[0]


def test_a_group_that_has_moved_keeps_its_progress(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders", "invoices")
        write(old, "orders", 100)
        for group in ("billing", "audit", "line\nbreak"):
            commit(old, group, "orders", 100)
        mirror.create()
        until(lambda: committed(new, "billing", "orders") == 100, "the offset is copied")
        mirror.run(*PROMOTE, "--topic=invoices")
        write(old, "orders", 900)
        mirror.catch_up("orders")

        assert len(command(new, "consume", "orders", "--group=billing", "-e").split()) == 900
        new.kill()
        new.start_again()
        commit(old, "audit", "orders", 200)
        until(lambda: committed(new, "audit", "orders") == 200, "the other group follows")
        mirror.shows("group billing in topic orders: it has committed here")
        assert committed(new, "billing", "orders") == 1000
        mirror.run(*PROMOTE)
        assert [committed(new, it, "orders") for it in ("billing", "line\nbreak")] == [1000, 100]


def test_a_group_that_commits_on_both_sides_holds_the_promotion_up(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        write(old, "orders", 100)
        commit(old, "billing", "orders", 90)
        mirror.create().catch_up("orders")
        commit(new, "billing", "orders", 10)

        for words in (("verify",), (*PROMOTE, "--timeout=1s")):
            assert "would repeat 80 records" in mirror.run(*words, code=1)
        assert "would repeat 80 records" in mirror.run(*PROMOTE, "--accept=groups")
        assert committed(new, "billing", "orders") == 10


def test_records_behind_an_open_transaction_are_lag(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        write(old, "orders", 10)
        mirror.create().catch_up("orders")
        stuck = Producer(old.address, "stuck", "orders")
        for step in (stuck.init, stuck.add, lambda: stuck.send("open")):
            step()
        write(old, "orders", 5000)
        written_ms = now_ms()

        until(lambda: mirror.rows()[0]["lag_records"] == 5001, "the lag shows")
        assert mirror.rows()[0]["behind_transaction"] == 5001
        until(lambda: metric(new, "mirror_lag_seconds") > 3, "the lag grows")
        old.kill()
        result = document(mirror, "failover", "--yes")
        assert result["partitions"][0]["until_ms"] <= written_ms
        assert "lacks the last 5001 offsets" in str(result["account"])


def test_a_topic_that_is_left_out_fails_every_view(args):
    with sites(args) as (old, new, mirror):
        command(new, "topic", "create", "payments")
        command(old, "topic", "create", "orders", "payments")
        mirror.create().shows("topic payments: it is not copied")

        for words in (("describe",), ("verify",), DRY_RUN, (*PROMOTE, "--timeout=1s")):
            assert "payments" in mirror.run(*words, code=1), words
        assert "payments" in mirror.run("failover", "--dry-run")
        until(lambda: metric(new, "mirror_faults") == 1, "the metric counts it")
        status = commands.run(args.binary, "cluster", "status", address=new.address)
        assert status.returncode == 1 and "payments" in status.stdout
        mirror.run(*PROMOTE, "--topic=orders")
        assert "payments" in mirror.run(*PROMOTE, "--accept=topics")


def test_the_beginnings_of_both_logs_are_compared(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "table", COMPACTED)
        command(old, "topic", "create", "orders")
        write(old, "table", 2)
        write(old, "orders", 100)
        mirror.create().catch_up("orders", "table")

        command(old, "config", "set", "table", "cleanup.policy=delete", "--yes")
        command(old, "topic", "delete-records", "table", "--before=2", "--yes")
        command(old, "config", "set", "table", "cleanup.policy=compact", "--accept-loss")
        command(new, "topic", "delete-records", "orders", "--before=90", "--yes")
        mirror.run(*PROMOTE, "--topic=table")
        assert bounds(new, "table") == [2, 2]
        for words in (("verify",), DRY_RUN):
            assert "lacks older records" in mirror.run(*words, code=1), words
        mirror.shows("lacks older records")


def test_a_promotion_ends_like_its_dry_run_and_can_be_repeated(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders", "invoices")
        write(old, "orders", 5)
        write(old, "invoices", 7)
        mirror.create("--acls", "--quotas").catch_up("orders", "invoices")

        until(lambda: "Would promote" in mirror.run(*DRY_RUN, code=None), "the dry run passes")
        first = document(mirror, *PROMOTE, "--timeout=10s")
        ends = {it["topic"]: it["end"] for it in first["partitions"]}
        assert ends == {"orders": 5, "invoices": 7}
        write(new, "orders", 3)
        assert document(mirror, *PROMOTE) == first
        write(old, "orders", 4)
        assert "orders" in mirror.run("verify", code=1)


def test_a_rule_accepts_the_losses_of_its_topics(args):
    with sites(args) as (old, new, mirror):
        topics = ("app-repartition", "orders")
        command(old, "topic", "create", *topics)
        for topic in topics:
            write(old, topic, 10)
        mirror.create("--accept-loss=.*-repartition").catch_up(*topics)
        new.kill()
        for topic in topics:
            write(old, topic, 30)
            command(old, "topic", "delete-records", topic, "--before=25", "--yes")
        new.start_again()

        until(lambda: bounds(new, "app-repartition") == [25, 40], "the copy goes on")
        mirror.shows("topic app-repartition: the source deleted 15 offsets")
        mirror.shows("offsets 10 to 24")
        assert bounds(new, "orders") == [0, 10]


def test_a_queue_takes_its_settings_along(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "jobs")
        setting = "share.isolation.level=read_committed"
        command(old, "group", "config", "workers", setting, "share.auto.offset.reset=earliest")
        write(old, "jobs", 10)
        with old.connect() as link:
            worker = Worker(link)
            assert worker.take() == [(0, 9, 1)]
            assert not worker.acknowledge((0, 9, ACCEPT))
            worker.heartbeat(member_epoch=-1)

        mirror.create().run(*PROMOTE)
        assert "read_committed" in command(new, "group", "config", "workers")


def test_every_connection_renews_its_credentials(args, directory):
    def set_password(action, password):
        commands.output(args.binary, "user", action, "copier", stdin=password, address=old.address)
        (directory / "old.properties").write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
            f"sasl.username=copier\nsasl.password={password}\n")

    with (Relay() as relay, running(args, sets=[*SETS, *relay.listener("SASL_PLAINTEXT")]) as old,
          running(args, sets=[*SETS, f"mirror_dir={directory}"]) as new):
        set_password("create", "the first password")
        command(old, "topic", "create", "orders")
        write(old, "orders", 10)
        Mirror(new, relay).create("--credentials=old.properties")
        until(lambda: "orders" in command(new, "topic", "list"), "the topic is copied")
        Mirror(new, old).catch_up("orders")

        set_password("password", "the second password")
        relay.cut_fetches()
        write(old, "orders", 10)
        Mirror(new, old).compare("orders")


def test_a_consumer_that_commits_without_members_is_active(args):
    with sites(args) as (old, _, mirror), old.connect() as link:
        kafka.create_topic(link, "orders")
        assert kafka.produce(link, "orders", record_batch([b"x"] * 1000))[0] == 0
        mirror.create().catch_up("orders")

        with ThreadPoolExecutor() as pool:
            promotion = pool.submit(mirror.run, "promote", "--dry-run", "--idle=2s", code=1)
            for offset in itertools.takewhile(lambda _: not promotion.done(), range(1000)):
                commit(old, "assigned", "orders", offset)
                time.sleep(0.05)
        assert "group assigned: it still commits" in promotion.result()


def test_the_loss_of_a_failover_holds_no_other_topic_up(args):
    with sites(args) as (old, _, mirror):
        command(old, "topic", "create", "lost", "kept")
        mirror.create().catch_up("lost", "kept")
        mirror.run("failover", "--topic=lost", "--yes")
        write(old, "lost", 2)

        first = document(mirror, *PROMOTE)
        assert "beyond its switch" in str(first["account"])
        assert document(mirror, *PROMOTE) == first
