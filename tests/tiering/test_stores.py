"""Uploads, reads, attaching, a restore, fencing and deletion on each kind of store."""

import json
import re
from functools import partial

import pytest

from kit import bucket, commands, kafka, stores
from kit.checks import running
from kit.mock_store import Request, mock_store
from kit.procedures import command
from kit.records import record_batch
from kit.waiting import until
from security.setup import SETTINGS
from suite import needs
from tiering.test_archive_procedures import wait_for_problem
from tiering.tiered_topics import LINES, TIERED, fill, read, tier, wait_for

# Beyond a chain's first signpost.
COMMITS = 140
WRITERS_KEYS = ("tier_kms_key", "tier_storage_class")


def real(name, start, wanted):
    marks = [pytest.mark.gate, pytest.mark.needs(needs.ROOT_USER, *wanted)]
    return pytest.param(start, id=name, marks=marks)


STORES = [
    real("seaweedfs", bucket.seaweedfs, needs.SEAWEEDFS),
    real("minio", stores.minio, needs.MINIO),
    real("minio-locked", partial(stores.minio, is_regulated=True), needs.MINIO),
    real("azurite", stores.azurite, needs.AZURITE),
    # fake-gcs-server ignores the conditions of the XML API.
    pytest.param(partial(mock_store, scheme="gs"), id="google-mock",
                 marks=[pytest.mark.middle, pytest.mark.needs(*needs.MOCK_STORE)]),
]


def topic_keys(store):
    return list(filter(re.compile(r"\.1/0/").search, store.keys()))


def upload_large_object(broker):
    command(broker, "topic", "create", "jobs")
    fill(broker)
    command(broker, "config", "set", "jobs", *(it.removeprefix("--config=") for it in TIERED))
    wait_for(broker, "uploaded_end", len(LINES))


def trickle(broker, store):
    """Returns the records that made the chain of heads long."""
    lines = []

    def is_long():
        lines.append(f"late-{len(lines)}")
        assert kafka.produce(link, "jobs", record_batch([lines[-1].encode()]))[0] == 0
        return len(lines) % 20 == 0 and any(
            key.partition("/heads/")[2] > f"{COMMITS:020}" for key in topic_keys(store))

    with broker.connect() as link:
        until(is_long, lambda: f"a long chain: {tier(broker)}", 300)
    return lines


@pytest.mark.parametrize("start", STORES)
def test_life_of_a_topic(args, path, start):
    with start(path) as store:
        place = store.settings()
        flags = [f"--set={it}" for it in place]
        sets = [*place, *SETTINGS, "journal_settle_ms=100", "delete_retention_hours=0"]
        with running(args, path / "first", sets=[*sets, "tier_upload_interval_ms=50"]) as first:
            upload_large_object(first)
            lines = LINES + trickle(first, store)
            wait_for(first, "local_start", len(lines))
        assert any("signpost" in key for key in topic_keys(store))

        sets.append("tier_upload_interval_ms=1s")
        with running(args, path / "first", sets=sets) as first:
            assert read(first) == lines
            command(first, "tier", "verify", *flags)

            attached = [f"bucket.b.{it}" for it in place if not it.startswith(WRITERS_KEYS)]
            with running(args, sets=[*SETTINGS, *attached]) as reader:
                command(reader, "tier", "attach", "jobs", "--bucket=b")
                assert read(reader) == lines

            with running(args, sets=sets) as second:
                command(second, "cluster", "restore", *flags, "--yes")
                command(first, "produce", "jobs", "--message", "fenced")
                until(lambda: "another cluster" in (tier(first)["problem"] or ""), "it is fenced")
                command(second, "produce", "jobs", "--message", "restored")
                wait_for(second, "local_start", len(lines) + 1)
                assert read(second) == [*lines, "restored"]

                command(second, "topic", "delete", "jobs", "--yes")
                until(lambda: not topic_keys(store), "the topic is purged", 120, 0.5)

        config = path / "node.toml"
        config.write_text("".join('{} = "{}"\n'.format(*it.split("=")) for it in place))
        found = commands.run(args.binary, "doctor", "--data-dir", path, "--config", config)
        assert "honors conditional writes" in " ".join(found.stdout.split()), found


@pytest.mark.gate
@pytest.mark.needs(needs.ROOT_USER, *needs.MINIO)
def test_records_are_locked_encrypted_and_in_their_class(args, path):
    with stores.minio(path, is_regulated=True) as store:
        with running(args, sets=[*store.settings(), *SETTINGS]) as broker:
            upload_large_object(broker)
        (key,) = (key for key in topic_keys(store) if "/objects/" in key)
        headers = json.loads(store.request(f"/{key}", "-I", "-o/dev/null", "-w%{header_json}"))

    assert headers["x-amz-object-lock-mode"] == ["COMPLIANCE"]
    assert headers["x-amz-server-side-encryption-aws-kms-key-id"] == ["arn:aws:kms:records"]
    assert headers["x-amz-storage-class"] == ["REDUCED_REDUNDANCY"]


@pytest.mark.gate
@pytest.mark.needs(needs.ROOT_USER, *needs.SEAWEEDFS)
def test_an_upload_without_its_body_leaves_no_empty_head(args, path):
    with bucket.seaweedfs(path) as store:
        store.proxy.cut_upload = rb"PUT \S*/heads/"
        with running(args, sets=[*store.settings(), *SETTINGS]) as broker:
            upload_large_object(broker)
        assert store.proxy.cut_upload is None


@pytest.mark.middle
@pytest.mark.needs(*needs.MOCK_STORE)
def test_a_rejection_before_the_body_shows_its_reason(args, path, monkeypatch):
    def reject(request):
        body = b"<Error><Code>EntityTooLarge</Code></Error>"
        request.send_response_only(400)
        request.send_header("Content-Length", str(len(body)))
        request.send_header("Connection", "close")
        request.end_headers()
        request.wfile.write(body)
        return False

    monkeypatch.setattr(Request, "handle_expect_100", reject)
    with mock_store(path) as store:
        sets = [*store.settings(), *SETTINGS, "tier_upload_interval_ms=200"]
        with running(args, path / "data", sets=sets) as broker, broker.connect() as link:
            command(broker, "topic", "create", "jobs", *TIERED)
            assert kafka.produce(link, "jobs", record_batch([b"x" * 900_000]))[0] == 0
            wait_for_problem(broker, "EntityTooLarge", "jobs")
            assert store.received_bytes < 900_000
