"""The requests whose costs are counted. Each function starts a broker, warms it up and counts."""

import contextlib
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from statistics import median

from kit import kafka, logins, machine, waiting
from kit.cluster import Cluster, loopback_places
from kit.connection import Connection
from kit.highwater import Highwater
from kit.protocol import Api
from kit.records import record_batch
from kit.secure import Site
from kit.topic import Topic

from . import callgrind, counters
from .counters import Counts, Meter, Work
from .volumes import MIB, Volume, cluster_directory
from .waiting_consumer import WaitingConsumer

TOPIC = "floor"
SETTINGS = ("idle=sleep", "pin_cores=false")
# A new log rolls small segments at first, which a short run would not amortise.
LARGE_SEGMENTS = f"first_segment_bytes={64 * MIB}"
# Whether batches of 124 KiB use the journal would depend on the speed of the machine.
DIRECT = ("journal_bytes=0",)
# So many batches of 124 KiB fit into one chunk of an arena.
CHUNK_REQUESTS = 32
GROUP_RECORDS, WINDOW_RECORDS = 4, 8
WARM_UP_PRODUCES, WINDOW_PRODUCES = 3000, 500


@dataclass(frozen=True)
class Rig:
    """Without a volume, data goes to `work` and the device is not counted."""

    binary: Path
    work: Path
    volume: Volume | None = None

    @contextlib.contextmanager
    def broker(self, shards: int, *sets: str, wrapper: tuple[str, ...] = ()) -> Iterator[Highwater]:
        command = (*(wrapper or counters.counting_copies(self.work, "node")), self.binary)
        with (
            machine.directory("data", self.volume.path if self.volume else self.work) as data,
            Highwater(self.binary, data, 0, shards, [*SETTINGS, *sets], command) as broker,
        ):
            yield broker
            broker.kill()

    @contextlib.contextmanager
    def connected(
        self, shards: int, partitions: int, tls: bool = False, sets: tuple[str, ...] = (),
        wrapper: tuple[str, ...] = (),
    ) -> Iterator[tuple[Highwater, Connection]]:
        """A broker that has `TOPIC`."""
        with machine.directory("site", self.work) as directory:
            sets = (LARGE_SEGMENTS, *sets)
            if tls:
                site = Site(self.binary, directory / "site")
                keys = site.directory / "node-1/server.pem"
                files = (f"tls_{it}_file={keys}" for it in ("cert", "key"))
                sets += tuple(site.listener("SSL", *files))
            with self.broker(shards, *sets, wrapper=wrapper) as broker, (
                logins.connect(f"127.0.0.1:{site.port + 2}", site.tls) if tls else broker.connect()
            ) as connection:
                kafka.create_topic(connection, TOPIC, partitions)
                yield broker, connection

    def count(self, broker: Highwater, load: Callable[[], Work]) -> Counts:
        return counters.count([Meter(broker, self.volume)], load)[0]


def batch_of_exactly(size: int) -> bytes:
    overhead = len(record_batch([bytes(size)])) - size
    batch = record_batch([bytes(size - overhead)])
    assert len(batch) == size
    return bytes(batch)


def producer(
    connection: Connection, kibibytes: int, partitions: int = 1, in_flight: int = 1,
    is_aligned: bool = False,
) -> Callable[[int], Work]:
    """Returns a function that sends so many requests, to the partitions in turn."""
    batch = record_batch([bytes(1024)] * kibibytes)
    if is_aligned:
        batch = batch_of_exactly(kibibytes * 1024)
    bodies = [kafka.produce_body(TOPIC, it, batch) for it in range(partitions)]

    def produce(requests: int) -> Work:
        sent = acknowledged = 0
        while acknowledged < requests:
            while sent < min(requests, acknowledged + in_flight):
                connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, bodies[sent % partitions])
                sent += 1
            for _, response in connection.receive():
                _, error, _ = kafka.parse_produce(response)
                assert error == 0, f"Produce: error {error}"
                acknowledged += 1
        return Work(requests, requests * len(batch))

    return produce


def small_produce(rig: Rig, requests: int) -> Counts:
    with rig.connected(1, 1) as (broker, connection):
        produce = producer(connection, 1)
        produce(requests // 4)
        return rig.count(broker, lambda: produce(requests))


@contextlib.contextmanager
def large_producer(
    rig: Rig, shards: int, tls: bool = False, is_aligned: bool = False,
) -> Iterator[tuple[Highwater, Callable[[int], Work]]]:
    """Warmed up, and good for 800 requests."""
    # No segment gets half full, which would create the next one.
    sets = (*DIRECT, f"first_segment_bytes={112 * MIB}")
    with rig.connected(shards, 4, tls, sets) as (broker, connection):
        produce = producer(connection, 124, partitions=4, in_flight=5, is_aligned=is_aligned)
        produce(200 * shards)
        yield broker, produce


def large_produce(rig: Rig, shards: int, tls: bool = False, is_aligned: bool = False) -> Counts:
    """It ends before the tail caches are full, so that first touches of their pages count."""
    with large_producer(rig, shards, tls, is_aligned) as (broker, produce):
        return rig.count(broker, lambda: produce(800))


def large_produce_page_faults(rig: Rig, shards: int) -> Counts:
    """A shard that outruns the arena's helper faults pages in itself, so the producer pauses."""
    with large_producer(rig, shards) as (broker, produce):
        helpers = counters.threads(broker, "arena-")
        assert helpers, "no thread is named arena-N"

        def paced() -> Work:
            slices = []
            for _ in range(800 // CHUNK_REQUESTS):
                slices.append(produce(CHUNK_REQUESTS))
                counters.wait_until_asleep(helpers)
            return Work(sum(it.requests for it in slices), sum(it.batch_bytes for it in slices))

        counters.wait_until_asleep(helpers)
        return rig.count(broker, paced)


def large_produce_allocations(rig: Rig, shards: int) -> Counts:
    """Timers allocate as much as these requests, and too unevenly for an idle window to cancel."""
    with large_producer(rig, shards) as (broker, produce):
        meter = Meter(broker, None)

        def lower_quartile(requests: int) -> float:
            readings = [meter.scrape()["allocations"]]
            for _ in range(8):
                produce(requests)
                readings.append(meter.scrape()["allocations"])
            return sorted(now - then for then, now in pairwise(readings))[2]

        of_scrape = lower_quartile(0)
        return {"allocations": (lower_quartile(100) - of_scrape) / 100}


def default_batches(rig: Rig, requests: int) -> Counts:
    """As the Java client sends them by default while the broker keeps up."""
    # An unoptimised build also moves futures of up to 2 KiB, and their number depends on timing.
    wrapper = counters.counting_copies(rig.work, "node", bytes_min=2048)
    sets = (f"first_segment_bytes={24 * MIB}",)
    with rig.connected(1, 16, sets=sets, wrapper=wrapper) as (broker, connection):
        produce = producer(connection, 15, partitions=16, in_flight=5)
        # More than the journal's first lap.
        produce(5000)
        return rig.count(broker, lambda: produce(requests))


def largest_produce(rig: Rig) -> Counts:
    with rig.connected(1, 1) as (broker, connection):
        produce = producer(connection, 1000, in_flight=5)
        produce(10)
        return rig.count(broker, lambda: produce(100))


def simultaneous_produces(rig: Rig, rounds: int) -> Counts:
    """64 connections send while the broker is stopped, so they are ready at once on any machine."""
    with rig.connected(1, 1) as (broker, _), contextlib.ExitStack() as stack:
        connections = [stack.enter_context(broker.connect()) for _ in range(64)]
        batch = record_batch([bytes(1024)])
        body = kafka.produce_body(TOPIC, 0, batch)
        meter = Meter(broker, None)
        calls = []
        # A stop also restarts the waits of all other threads.
        with meter.tracing("core-"):
            for _ in range(rounds):
                broker.process.send_signal(signal.SIGSTOP)
                waiting.until(lambda: counters.stat_of(meter.shards[0])[0] == b"T", "it stops")
                for connection in connections:
                    connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
                before = meter.traced()["system calls"]
                broker.process.send_signal(signal.SIGCONT)
                for connection in connections:
                    while not (responses := list(connection.receive())):
                        pass
                    assert kafka.parse_produce(responses[0][1])[1] == 0
                calls.append(meter.traced()["system calls"] - before)
        return {"system calls": median(calls) / len(connections)}


def replicated_produce(
    rig: Rig, volumes: list[Volume], requests: int, kibibytes: int = 1,
) -> list[Counts]:
    """The leader's counts, then those of the followers. Each node has one of the volumes."""
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(cluster_directory(rig.work, volumes))
        places = [replace(it, prefix=counters.counting_copies(rig.work, it.host))
                  for it in loopback_places(machine.free_ports())]
        sets = [*SETTINGS, LARGE_SEGMENTS]
        cluster = stack.enter_context(Cluster(rig.binary, directory, sets=sets, places=places))
        topic = Topic(rig.binary, cluster, TOPIC, partitions=1)
        topic.write(record_batch())
        leader = topic.placements()[0].leader
        produce = producer(stack.enter_context(topic.connect(leader)), kibibytes)
        produce(requests // 4)
        nodes = sorted(cluster.nodes, key=lambda it: it != leader)
        meters = [Meter(cluster[it], volumes[it - 1]) for it in nodes]
        counts = counters.count(meters, lambda: produce(requests))
        cluster.kill()
        return counts


def waiting_consumer(rig: Rig, shards: int, laps: int) -> list[Counts]:
    """Records go to 64 partitions in turn. The counts with the consumer, then without it."""
    with (
        rig.broker(shards) as broker,
        contextlib.closing(WaitingConsumer(broker, TOPIC, 64)) as pair,
    ):
        def produce(partition: int) -> None:
            error, _ = kafka.produce(pair.producer, "unread", pair.batch, partition)
            assert error == 0, f"Produce: error {error}"
            counters.wait_until_asleep(pair.shards)

        def measure(send: Callable[[int], object]) -> Counts:
            meter, readings = Meter(broker, rig.volume), []

            def load() -> Work:
                for record in range(64 * laps):
                    if record % GROUP_RECORDS == 0:
                        readings.append(meter.traced())
                    send(record % 64)
                return Work(64 * laps, 64 * laps * len(pair.batch))

            for record in range(128):
                send(record % 64)
            (counts,) = counters.count([meter], load)
            # All shards tick at once, so one tick more than in the idle window would add several
            # calls to each record. The median group has no tick.
            for name in readings[0]:
                groups = [now[name] - then[name] for then, now in pairwise(readings)]
                counts[name] = median(groups) / GROUP_RECORDS
            return counts

        consumed = measure(pair.deliver)
        # Copies depend on a log's position in its block, so this topic gets the same history.
        kafka.create_topic(pair.producer, "unread", 64)
        return [consumed, measure(produce)]


def read_all(connection: Connection, partitions: int, batches: int) -> Work:
    """Fetches batches of 124 records, eight at a time, from the partitions in turn."""
    requests = fetched = 0
    for offset in range(0, 124 * batches // partitions, 124 * 8):
        for partition in range(partitions):
            error, _, _, records = kafka.fetch(connection, TOPIC, partition, offset, MIB)
            assert error == 0 and records, f"Fetch: error {error}, {len(records)} bytes"
            requests += 1
            fetched += len(records)
    return Work(requests, fetched)


def tail_fetch(rig: Rig, shards: int, tls: bool = False) -> Counts:
    with rig.connected(shards, 4, tls) as (broker, connection):
        producer(connection, 124, partitions=4, in_flight=5)(256)
        read_all(connection, 4, 256)
        return rig.count(broker, lambda: read_all(connection, 4, 256))


def fetch_beside_small_records(rig: Rig, read_cache_mb: int) -> Counts:
    """The shard then sends in slices. Only with a read cache it needs no copy."""
    with rig.connected(1, 4, sets=(f"read_cache_mb={read_cache_mb}",)) as (broker, connection):
        producer(connection, 124, partitions=4, in_flight=5)(256)
        kafka.create_topic(connection, "small")
        for _ in range(3):
            assert kafka.produce(connection, "small", record_batch())[0] == 0
        read_all(connection, 4, 256)
        return rig.count(broker, lambda: read_all(connection, 4, 256))


def file_fetch(rig: Rig) -> list[Counts]:
    """The first read after a restart, then a later one."""
    with rig.connected(1, 1) as (broker, connection):
        producer(connection, 124, in_flight=5)(512)
        broker.stop()
        machine.drop_page_cache(broker.data_dir)
        broker.start_again()
        with broker.connect() as reader:
            return [rig.count(broker, lambda: read_all(reader, 1, 512)) for _ in range(2)]


@contextlib.contextmanager
def under_callgrind(rig: Rig) -> Iterator[tuple[Highwater, Callable[[], int]]]:
    """A broker of one shard, and a function that returns its instructions since the last call.

    Counting is slow, so it only begins with the first call.
    """
    with machine.directory("callgrind", rig.work) as profiles:
        wrapper = (
            *callgrind.wrapper(profiles / "out"), "--instr-atstart=no",
            f"--vgdb-prefix={profiles}/vgdb",
        )
        # Valgrind 3.19 stops all threads while one waits in a ring. And the ledger's timer would
        # make the count depend on the machine's speed.
        with rig.broker(1, "io_driver=epoll", "ledger_lag_ms=60000", wrapper=wrapper) as broker:

            def take_count() -> int:
                machine.run("vgdb", wrapper[-1], f"--pid={broker.process.pid}",
                            "-c", "instrumentation", "on", "-c", "dump")
                (path,) = profiles.glob("out.*")
                return callgrind.take_total(path)

            yield broker, take_count


def instructions_per_produce(rig: Rig, rounds: int) -> float:
    """Of all threads, for a record of 1 KiB with one request in flight."""
    with under_callgrind(rig) as (broker, take_count), broker.connect() as connection:
        kafka.create_topic(connection, TOPIC)
        produce = producer(connection, 1)
        produce(WARM_UP_PRODUCES)

        def window() -> float:
            produce(WINDOW_PRODUCES)
            return take_count() / WINDOW_PRODUCES

        take_count()
        return median(window() for _ in range(rounds))


def instructions_per_record(rig: Rig, rounds: int) -> list[float]:
    """On one shard, in a session of one partition, then in one with 999 idle partitions more."""
    with (
        under_callgrind(rig) as (broker, take_count),
        contextlib.closing(WaitingConsumer(broker, "few", 1)) as few,
        contextlib.closing(WaitingConsumer(broker, "all", 1000)) as many,
    ):

        def window(pair: WaitingConsumer) -> float:
            for _ in range(WINDOW_RECORDS):
                pair.deliver(0)
            return take_count() / WINDOW_RECORDS

        take_count()
        counts = [(window(few), window(many)) for _ in range(rounds)]
    # Timers and first uses only add instructions.
    return [min(it) for it in zip(*counts, strict=True)]
