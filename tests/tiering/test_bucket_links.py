"""A store with Object Lock that is slow, throttled, far away or behind a proxy."""

import base64
import contextlib
import itertools
import json
import shutil
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from kit import commands, kafka, operations
from kit.checks import running
from kit.mock_store import LOST, SLOW_DOWN, RoundTrips, mock_store
from kit.procedures import command
from kit.quiet_history import History, heads
from kit.records import now_ms, record_batch
from kit.waiting import until
from security.setup import SETTINGS
from suite import needs
from tiering.tiered_topics import LINES, TIERED, fill, no_cluster, read, tier, wait_for

pytestmark = [pytest.mark.middle, pytest.mark.needs(*needs.MOCK_STORE)]

KAFKA_STORAGE_ERROR = 56
ARCHIVED = (403, b"InvalidObjectState")
DENIED = (403, b"AccessDenied")


@contextlib.contextmanager
def serving(args, path, store, *more):
    with running(args, path / "data", sets=[*store.settings(), *SETTINGS, *more]) as broker:
        command(broker, "topic", "create", "jobs", "--if-not-exists")
        yield broker


def enable(broker):
    command(broker, "config", "set", "jobs", *(it.removeprefix("--config=") for it in TIERED))


def write_history(args, path, store, count):
    with serving(args, path, store) as broker:
        enable(broker)
        until(lambda: heads(store), "a head")
    History(store).fill(count)


def counter(broker, name):
    samples, _ = operations.samples(operations.get(broker, "/metrics"))
    return operations.total(samples, f"highwater_tier_{name}_total")


def flags(store):
    return [f"--set={it}" for it in store.settings()]


def test_scattered_failures_repeat_only_their_own_request(args, path):
    with mock_store(path) as store, serving(args, path, store, "tier_object_bytes=32KiB") as broker:
        faults = itertools.cycle([SLOW_DOWN, None, None, None, LOST, None, None])
        store.intercept = lambda _: next(faults)
        fill(broker)
        enable(broker)
        wait_for(broker, "local_start", len(LINES))
        assert read(broker) == LINES

        # A failure that reaches the leader causes another takeover, whose number is in the names.
        names = [key.rpartition("/")[2] for key in store.objects.copy() if "/objects/" in key]
        assert {name.partition("-")[0] for name in names} == {"1"}
        assert counter(broker, "errors") == 0 < counter(broker, "failed_requests")
        until(lambda: counter(broker, "requests") == store.requests.total(), "all are counted")


def test_the_upload_rate_is_limited(args, path):
    rate = 200_000
    sets = ("tier_object_bytes=64KiB", f"tier_upload_bytes_per_second={rate}")
    with mock_store(path) as store, serving(args, path, store, *sets) as broker:
        arrivals = []
        store.intercept = lambda _: arrivals.append(time.monotonic())
        fill(broker)
        enable(broker)
        wait_for(broker, "uploaded_end", len(LINES))
        assert store.received_bytes <= rate * (max(arrivals) - min(arrivals) + 0.1)


def test_an_archived_object_fails_only_its_own_offsets(args, path):
    with mock_store(path) as store:
        write_history(args, path, store, 100)
        archived = tuple(f"1-{offset:016x}" for offset in (40, 70))
        store.intercept = lambda it: ARCHIVED if it.key.endswith(archived) else None

        with serving(args, path, store) as broker, broker.connect() as link:
            wait_for(broker, "local_start", 100)
            assert read(broker, "jobs", "--max-records=40") == list(map(str, range(40)))
            for offset, code in (40, KAFKA_STORAGE_ERROR), (41, 0), (70, KAFKA_STORAGE_ERROR):
                assert kafka.fetch(link, "jobs", 0, offset, 1, 5000)[0] == code
            broker.line(lambda it: "has archived" in it, 10, "log the reason")

        report = commands.run(args.binary, "tier", "verify", "jobs", "--json", *flags(store),
                              address=no_cluster())
        (partition,) = json.loads(report.stdout)
        assert [it.partition(" object")[0] for it in partition["problems"]] == [
            f"offsets {offset} to {offset}: the store has archived" for offset in (40, 70)]


def test_a_moment_within_an_archived_object_serves_the_records_before_it(args, path):
    def upload(*timestamps):
        for timestamp in timestamps:
            _, offset = kafka.produce(link, "jobs", record_batch([b"x"], timestamp=timestamp))
        wait_for(broker, "uploaded_end", offset + 1)
        return {key for key in store.objects.copy() if "/objects/" in key}

    with (
        mock_store(path) as store,
        serving(args, path, store, "tier_upload_interval_ms=2s") as broker,
        broker.connect() as link,
    ):
        enable(broker)
        wait_for(broker, "uploaded_end", 0)
        past, future = now_ms() - 60_000, now_ms() + 600_000
        readable = upload(past)
        archived = upload(past, future) - readable

        store.intercept = lambda it: ARCHIVED if it.key in archived else None
        said = command(broker, "tier", "attach", "jobs", "--until=0s", "--prefix=old-", code=1)
        assert "has archived" in tier(broker, "old-jobs")["problem"], said
        assert read(broker, "old-jobs", "--max-records=1") == ["x"]
        assert kafka.fetch(link, "old-jobs", 0, 1, 1, 5000)[0] == KAFKA_STORAGE_ERROR

        store.intercept = lambda _: None
        until(lambda: not tier(broker, "old-jobs")["problem"], "the object is back")
        until(lambda: read(broker, "old-jobs") == ["x", "x"], "the moment is whole")


def test_denied_deletions_are_reported(args, path):
    often = "tier_upload_interval_ms=200"
    with mock_store(path) as store, serving(args, path, store, often) as broker:
        store.intercept = lambda it: DENIED if it.kind == "delete" else None
        enable(broker)
        for end in range(1, 7):
            command(broker, "produce", "jobs", "-mx")
            wait_for(broker, "uploaded_end", end)
        broker.line(lambda it: "cannot delete from the bucket" in it, 10, "warn")


def test_a_backup_takes_no_records_while_its_last_object_is_archived(args, path):
    with mock_store(path) as store:
        for end in (len(LINES), 2 * len(LINES)):
            with serving(args, path, store, "tier_upload_interval_ms=500") as broker:
                until(lambda: not tier(broker).get("held"), "the log takes records")
                fill(broker)
                enable(broker)
                wait_for(broker, "local_start", end)
            shutil.copytree(path / "data", path / f"copy-{end}" / "data")

        store.intercept = lambda it: ARCHIVED if it.headers["Range"] else None
        with serving(args, path / f"copy-{len(LINES)}", store) as backup:
            command(backup, "tier", "claim", "--yes", "--accept-loss")
            time.sleep(3)
            assert "has archived" in tier(backup)["problem"] and tier(backup)["held"]

            store.intercept = lambda _: None
            wait_for(backup, "held", False)
            assert kafka.produce(backup.connect(), "jobs", record_batch()) == (0, 2 * len(LINES))


def test_a_backlog_does_not_hold_up_a_quiet_topic(args, path):
    with mock_store(path) as store, serving(args, path, store, "tier_object_bytes=1MiB") as broker:
        arrived, released = threading.Event(), threading.Event()

        def stall_large(request):
            if len(request.body) > 600_000:
                arrived.set()
                released.wait(60)

        store.intercept = stall_large
        command(broker, "topic", "create", "quiet")
        for topic, size in [*5 * [("jobs", 900_000)], ("quiet", 20_000)]:
            assert kafka.produce(broker.connect(), topic, record_batch([bytes(size)]))[0] == 0
        enable(broker)
        assert arrived.wait(30)

        command(broker, "config", "set", "quiet", "remote.storage.enable=true")
        wait_for(broker, "uploaded_end", 1, "quiet")
        released.set()


@pytest.mark.alone
def test_small_objects_are_loaded_many_at_a_time(args, path):
    count = 2000
    expected = list(map(str, range(count)))
    with mock_store(path) as store:
        write_history(args, path, store, count)

        with serving(args, path, store) as broker:
            wait_for(broker, "local_start", count)
            store.requests.clear()
            store.intercept = trips = RoundTrips(0.1)
            assert read(broker) == expected
            assert trips.count <= count / 20
            assert store.requests["get"] <= 1.1 * count

            # A copy reads the records twice, because it checks them before it changes anything.
            store.intercept = trips = RoundTrips(0.1)
            command(broker, "cluster", "restore", *flags(store), "--until=0s", "--topic=jobs",
                    "--prefix=old-", "--yes")
            assert trips.count <= 2 * count / 20
            assert read(broker, "old-jobs") == expected


class Tunnel(BaseHTTPRequestHandler):
    """A proxy that leads every host name to loopback."""

    def do_CONNECT(self):
        self.server.seen.add((self.path, self.headers["Proxy-Authorization"]))
        with socket.create_connection(("127.0.0.1", int(self.path.split(":")[1]))) as store:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            threading.Thread(target=relay, args=(store, self.connection), daemon=True).start()
            relay(self.connection, store)


def relay(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)


def test_a_virtual_host_is_reached_through_a_proxy_with_a_login(args, path):
    with mock_store(path) as store, ThreadingHTTPServer(("127.0.0.1", 0), Tunnel) as proxy:
        proxy.seen = set()
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        (path / "proxy").write_text(f"http://node:hidden@127.0.0.1:{proxy.server_port}\r\n")
        host = f"localhost:{store.server_port}"
        sets = (f"tier_endpoint=http://{host}", "tier_addressing=virtual",
                f"tier_proxy=file:{path}/proxy")
        with serving(args, path, store, *sets) as broker:
            fill(broker)
            enable(broker)
            wait_for(broker, "local_start", len(LINES))
            assert read(broker) == LINES
            assert "hidden" not in broker.output.tail(99) + operations.get(broker, "/v1/config")
        proxy.shutdown()
    assert proxy.seen == {(f"tier.{host}", "Basic " + base64.b64encode(b"node:hidden").decode())}


@pytest.mark.gate
def test_an_upload_may_take_minutes(args, path):
    batches = 60
    with mock_store(path) as store, serving(args, path, store, "tier_object_bytes=8MiB") as broker:
        with broker.connect() as link:
            for _ in range(batches):
                assert kafka.produce(link, "jobs", record_batch([bytes(500_000)]))[0] == 0
        store.bytes_per_s = 120_000
        enable(broker)
        until(lambda: tier(broker).get("uploaded_end"), "the first object", 170, 2)
        assert counter(broker, "failed_requests") == 0

        store.bytes_per_s = 0
        wait_for(broker, "uploaded_end", batches)
        assert store.received_bytes < 1.01 * batches * 500_000


@pytest.mark.gate
def test_failing_partitions_take_turns_and_recover_together(args, path):
    partitions = 200
    with mock_store(path) as store, serving(args, path, store) as broker:
        def count_heads():
            return sum("/heads/" in key and ".1/" in key for key in store.objects.copy())

        denied = []

        def deny_heads(request):
            if request.kind != "put" or "/heads/" not in request.key:
                return None
            denied.append(request.key)
            return 403, b"AccessDenied"

        store.intercept = deny_heads
        command(broker, "topic", "create", "wide", "--partitions", partitions, *TIERED)
        until(lambda: len(denied) >= 5 * partitions, "five attempts of each", 120)
        time.sleep(50)
        assert len(denied) <= 5 * partitions + 15

        store.intercept = lambda _: None
        until(lambda: count_heads() >= partitions, "all recover", 40)
