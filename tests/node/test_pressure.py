"""What load, clients and administrators must not do to a broker: end it, stall it, fill its memory.

Each check is one function; all run against real processes.
"""

import contextlib
import random
import socket
import threading
import time

import pytest

from kit import kafka, machine
from kit.checks import running
from kit.kafka import create_topic, produce
from kit.protocol import Api, Error
from kit.records import batches, record_batch, whole_batches
from kit.waiting import until

pytestmark = pytest.mark.gate

# Records that must have been acknowledged before a topic is deleted again.
RECORDS_OF_A_LIFE = 200
# The errors for a topic that is being deleted or was: clients look it up again.
GONE = (
    Error.UNKNOWN_TOPIC_OR_PARTITION, Error.NOT_LEADER_OR_FOLLOWER, Error.UNKNOWN_TOPIC_ID,
)


def together(functions):
    """Runs functions in threads; the first error is raised."""
    errors = []

    def guarded(function):
        try:
            function()
        except (AssertionError, OSError) as error:
            errors.append(error)

    threads = [threading.Thread(target=guarded, args=(function,)) for function in functions]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]


def test_many_partitions_roll_and_rename_under_load(args):
    """Segments roll all the time while turns with one and with many dirty partitions alternate."""
    partitions, seconds = 32, 5
    sets = ["first_segment_bytes=65536", "topic.segment.bytes=1048576"]
    with running(args, sets=sets) as broker:
        connection = broker.connect()
        create_topic(connection, "many", partitions)

        def produce_on(seed):
            choice, own = random.Random(seed), broker.connect()
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline:
                records = record_batch([choice.randbytes(10_000)])
                error, _ = produce(own, "many", records, choice.randrange(partitions))
                assert error == 0, f"error {error}"

        together([lambda seed=seed: produce_on(seed) for seed in range(12)])


def test_null_records_are_refused_on_every_core(args):
    with running(args, cores=2) as broker:
        for _ in range(4):
            connection = broker.connect()
            with contextlib.suppress(AssertionError):
                create_topic(connection, "nulls", 2)
            for partition in range(2):
                error, _ = produce(connection, "nulls", None, partition)
                assert error == Error.INVALID_RECORD, f"error {error}"


def test_a_full_pipeline_survives_being_steered(args):
    """A long poll, as many requests behind it as are taken, then one that steers the connection."""
    partitions = 64
    with running(args, cores=2) as broker:
        create_topic(broker.connect(), "steered", partitions)
        for own in range(2):
            for _ in range(2):
                connection = broker.connect()
                poll = kafka.fetch_body("steered", 1 - own, 0, wait_ms=8000)
                connection.send(Api.FETCH, kafka.FETCH_VERSION, poll)
                unknown = kafka.fetch_body("unknown", 0, 0, wait_ms=8000)
                for _ in range(1022):
                    connection.send(Api.FETCH, kafka.FETCH_VERSION, unknown)
                junk = {at: b"z" * 500 for at in range(own, partitions, 2)}
                body = kafka.produce_many_body("steered", junk)
                last = connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
                while connection.receive()[-1][0] != last:
                    pass


def test_producers_without_acknowledgement_are_slowed_down_not_stored_up(args):
    """acks=0 to partitions of another core, faster than that core can take them."""
    sets = ["steering=false", "tail_cache_mb=64"]
    with running(args, cores=2, sets=sets) as broker:
        create_topic(broker.connect(), "flood", 2)
        body = kafka.produce_body("flood", 0, record_batch([b"a" * 50]), acks=0)
        before = broker.resident_bytes()

        def flood():
            own, deadline = broker.connect(), time.monotonic() + 5
            # Nothing is answered: all may have the same correlation.
            _, frame = own.frame(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
            while time.monotonic() < deadline:
                own.socket.sendall(frame * 512)

        together([flood] * 6)
        grown = broker.resident_bytes() - before
        print(f"    memory grew by {grown >> 20} MiB")
        assert grown < 400 << 20, f"memory grew by {grown >> 20} MiB"


def test_topics_are_deleted_while_timestamps_are_looked_up(args, data_dir):
    topics, partitions = 12, 8
    with running(args, data_dir=data_dir, cores=1) as broker:
        connection = broker.connect()
        for number in range(topics):
            create_topic(connection, f"old{number}", partitions)
            for partition in range(partitions):
                for _ in range(8):
                    records = record_batch([random.randbytes(8000)])
                    assert produce(connection, f"old{number}", records, partition)[0] == 0
    # A broker that has just started answers from the disk.
    with running(args, data_dir=data_dir, cores=1, sets=["idle=sleep"]) as broker:
        connection = broker.connect()
        for number in range(topics):
            look_up_and_delete(broker, connection, f"old{number}", partitions)


def look_up_and_delete(broker, connection, name, partitions):
    stop = threading.Event()

    def look_up():
        own = broker.connect()
        body = kafka.list_offsets_body(name, range(partitions), timestamp=1)
        for _ in range(6):
            own.send(Api.LIST_OFFSETS, kafka.LIST_OFFSETS_VERSION, body)
        while not stop.is_set():
            for _ in own.receive():
                own.send(Api.LIST_OFFSETS, kafka.LIST_OFFSETS_VERSION, body)

    def remove():
        time.sleep(0.1)
        kafka.delete_topic(connection, name)
        stop.set()

    together([look_up, look_up, look_up, remove])


def test_clients_cannot_use_up_the_descriptors_of_the_log(args):
    limited = f"ulimit -n 400; exec {args.binary} \"$@\""
    with running(args, cores=1, command=["bash", "-c", limited, "highwater"]) as broker:
        connection = broker.connect()
        create_topic(connection, "descriptors", 4)
        sockets = []
        for _ in range(500):
            with contextlib.suppress(OSError):
                sockets.append(socket.create_connection(("127.0.0.1", broker.port), timeout=5))
        for number in range(200):
            records = record_batch([random.randbytes(100_000)])
            assert produce(connection, "descriptors", records, number % 4)[0] == 0
        for one in sockets:
            one.close()


def test_a_sleeping_core_with_many_partitions_stops(args):
    with running(args, cores=1, sets=["idle=sleep"]) as broker:
        connection = broker.connect()
        create_topic(connection, "resting", 300)
        for partition in range(300):
            assert produce(connection, "resting", record_batch(), partition)[0] == 0
        # Housekeeping is due once a second at the latest.
        time.sleep(1.5)
        print(f"    stopped after {broker.stop():.1f} s")


def test_what_was_produced_before_a_stop_is_answered(args):
    """A stop answers what it has made durable, instead of leaving the producer to guess."""
    with running(args, cores=2, sets=["steering=false"]) as broker:
        connection = broker.connect()
        create_topic(connection, "stopping", 2)
        connection.close()
        answered = [0, 0]

        def pipeline(partition):
            own = broker.connect()
            records = record_batch([b"v" * 100])
            body = kafka.produce_body("stopping", partition, records)
            with contextlib.suppress(ConnectionError):
                while True:
                    for _ in range(5):
                        own.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
                    got = 0
                    while got < 5:
                        for _, answer in own.receive():
                            got += 1
                            answered[partition] += kafka.parse_produce(answer)[1] == 0

        threads = [threading.Thread(target=pipeline, args=(at,)) for at in (0, 1)]
        for thread in threads:
            thread.start()
        time.sleep(1)
        broker.stop()
        for thread in threads:
            thread.join()
        with running(args, data_dir=broker.data_dir, cores=2) as again:
            connection = again.connect()
            ends = [kafka.list_offset(connection, "stopping", at, kafka.LATEST) for at in (0, 1)]
        print(f"    {sum(answered)} answered, {sum(ends)} stored")
        assert ends == answered, "records are stored that their producer does not know of"


class Recreated:
    """One topic that is deleted and created again under its clients, and what they have seen.

    Each record's value is a number of its own. What was acknowledged before a deletion was
    requested belongs to topics that are gone, so it is never read under an id that is given out
    later.
    """

    def __init__(self, broker, partitions):
        self.broker = broker
        self.partitions = partitions
        self.over = threading.Event()
        self.lock = threading.Lock()
        self.next_value = 0
        self.acknowledged = set()
        self.read = {}
        self.readers = {}
        self.gone_before = {}
        self.news = threading.Condition(self.lock)

    def produce_on(self, partition):
        own = self.broker.connect()
        while not self.over.is_set():
            with self.lock:
                self.next_value += 1
                value = self.next_value
            error, _ = produce(own, "phoenix", record_batch([b"%d" % value]), partition)
            assert error in (0, *GONE), f"a producer met error {error}"
            if error == 0:
                with self.news:
                    self.acknowledged.add(value)
                    self.news.notify_all()

    def consume(self, name, partition, wait_ms):
        """Follows the topic from id to id, reading each from its start."""
        own = self.broker.connect()
        while not self.over.is_set():
            error, topic_id = kafka.topic_id(own, "phoenix")
            if error:
                assert error in GONE, f"a consumer's look-up met error {error}"
                continue
            offset = 0
            with self.news:
                self.readers.setdefault(topic_id, set()).add(name)
                self.news.notify_all()
            while not self.over.is_set():
                error, data = kafka.fetch_by_id(own, topic_id, partition, offset, wait_ms)
                if error:
                    assert error in GONE, f"a consumer met error {error}"
                    break
                values = []
                for base, found in batches(data):
                    assert base == offset, f"offset {base} instead of {offset}"
                    offset, values = base + len(found), values + found
                if values:
                    with self.news:
                        read = self.read.setdefault(topic_id, {}).setdefault(name, set())
                        read.update(int(value) for value in values)
                        self.news.notify_all()

    def recreate(self, generations, readers, idle):
        """Deletes and creates; goes on when all have found the new topic."""
        try:
            own = self.broker.connect()
            for _ in range(generations):
                with self.lock:
                    gone = set(self.acknowledged)
                    enough = len(gone) + RECORDS_OF_A_LIFE
                kafka.delete_topic(own, "phoenix")
                create_topic(own, "phoenix", self.partitions)
                error, topic_id = kafka.topic_id(own, "phoenix")
                assert error == 0, f"the new topic: error {error}"

                def found(topic_id=topic_id, enough=enough):
                    read, here = self.read.get(topic_id, {}), self.readers.get(topic_id, set())
                    everybody = readers <= read.keys() and idle <= here
                    return everybody and len(self.acknowledged) >= enough

                with self.news:
                    self.gone_before[topic_id] = gone
                    if not self.news.wait_for(found, timeout=20):
                        missing = (readers | idle) - self.readers.get(topic_id, set())
                        raise AssertionError(f"not all found the new topic; missing {missing}")
        finally:
            self.over.set()


def test_a_topic_is_recreated_under_its_clients(args):
    """New ids under running producers and consumers: nothing hangs, nothing old comes back."""
    generations, partitions = 30, 3
    with running(args, cores=2) as broker:
        create_topic(broker.connect(), "phoenix", partitions)
        clients = Recreated(broker, partitions)
        readers = {f"reader {at}" for at in range(4)}
        # The last partition gets no records: its readers are woken by the deletion alone.
        idle = {f"idle {at}" for at in range(2)}
        together(
            [
                *[lambda at=at: clients.produce_on(at % 2) for at in range(4)],
                *[
                    lambda at=at, name=name: clients.consume(name, at % 2, 500)
                    for at, name in enumerate(sorted(readers))
                ],
                *[lambda name=name: clients.consume(name, 2, 28_000) for name in sorted(idle)],
                lambda: clients.recreate(generations, readers, idle),
                lambda: wake_the_idle(clients),
            ]
        )
        print(f"    {len(clients.acknowledged)} records, {len(clients.read)} topics read from")
        assert len(clients.gone_before) == generations
        for topic_id, gone in clients.gone_before.items():
            old = gone & set().union(*clients.read[topic_id].values())
            assert not old, f"{len(old)} records of a deleted topic under a new id"


def wake_the_idle(clients):
    """Ends the long polls when it is over, as a record would."""
    clients.over.wait()
    own = clients.broker.connect()
    error, _ = produce(own, "phoenix", record_batch([b"0"]), clients.partitions - 1)
    assert error == 0, f"error {error}"


def require_open_files(files):
    allowed = machine.raise_open_files(files)
    if allowed < files:
        pytest.skip(f"the hard limit of open files is {allowed}, and the test needs {files}")


def say_hello(connection):
    """The first requests of a client."""
    assert kafka.api_versions(connection), "it serves no request"
    brokers = kafka.broker_count(connection)
    assert brokers == 1, f"Metadata: {brokers} brokers"


def test_ten_thousand_idle_connections_are_held(args):
    # The broker keeps a quarter of its descriptors for files.
    count, beside = 10_000, 4_000
    require_open_files(count + beside)
    with running(args, cores=1) as broker:
        before = broker.resident_bytes()
        idle = [broker.connect() for _ in range(count)]
        for connection in idle:
            say_hello(connection)
        each = (broker.resident_bytes() - before) / count
        print(f"    {each:.0f} bytes each")
        assert each < 16 << 10, f"an idle connection takes {each:.0f} bytes"
        create_topic(idle[0], "busy")
        for connection in idle[:: count // 100]:
            assert produce(connection, "busy", record_batch())[0] == 0
        for connection in idle:
            connection.close()


def test_a_storm_of_connections_beside_a_producer(args):
    """Clients that all connect at once, send requests, leave and come again; the producer goes
    on."""
    require_open_files(5_000)
    with running(args, cores=2) as broker:
        create_topic(broker.connect(), "calm")
        over = threading.Event()
        produced = [0]

        def go_on():
            own = broker.connect()
            while not over.is_set():
                assert produce(own, "calm", record_batch())[0] == 0
                produced[0] += 1

        def storm():
            try:
                for _ in range(3):
                    arrived = [broker.connect() for _ in range(250)]
                    for connection in arrived:
                        say_hello(connection)
                        connection.close()
            finally:
                storms.append(None)
                if len(storms) == 8:
                    over.set()

        storms = []
        together([go_on, *[storm] * 8])
        assert kafka.list_offset(broker.connect(), "calm", 0, kafka.LATEST) == produced[0] > 0


def test_many_consumers_of_cold_records_get_all_of_them(args, data_dir):
    """One file send at a time: the others wait in line, and everybody gets everything."""
    records, size = 64, 900_000
    with running(args, data_dir=data_dir, cores=1) as broker:
        connection = broker.connect()
        create_topic(connection, "cold")
        create_topic(connection, "calm")
        for number in range(records):
            value = bytes([number]) * size
            assert produce(connection, "cold", record_batch([value]))[0] == 0
    sets = ["cold_reads_in_flight_max=1", "cold_read_ahead_bytes=131072"]
    with running(args, data_dir=data_dir, cores=1, sets=sets) as broker:
        machine.drop_page_cache(data_dir)

        def consume():
            own, offset = broker.connect(), 0
            while offset < records:
                error, high, _, data = kafka.fetch(own, "cold", 0, offset)
                assert (error, high) == (0, records)
                # Whole batches only; the checksum of each is the broker's and the disk's business.
                assert len(data) > size, f"{len(data)} bytes at offset {offset}"
                for base, batch in whole_batches(data):
                    assert base == offset and batch[-2] == base % 256
                    offset += 1

        def produce_on():
            own = broker.connect()
            for _ in range(200):
                assert produce(own, "calm", record_batch())[0] == 0

        together([*[consume] * 24, produce_on])


def test_fetch_sessions_are_bounded(args):
    """Beyond the bound a consumer is served without a session; one that leaves makes room."""
    with running(args, cores=1, sets=["fetch_sessions_max=2"]) as broker:
        first, second, third = (broker.connect() for _ in range(3))
        create_topic(first, "sessions")
        assert kafka.fetch_session(first, "sessions") > 0
        assert kafka.fetch_session(second, "sessions") > 0
        assert kafka.fetch_session(third, "sessions") == 0
        assert kafka.fetch_session(first, "sessions") > 0, "its own session makes room"
        second.close()
        until(lambda: kafka.fetch_session(third, "sessions"), "a closed connection makes room")


def test_a_pipeline_longer_than_allowed_is_answered_in_order(args):
    with running(args, cores=1, sets=["connection_requests_max=4"]) as broker:
        connection = broker.connect()
        create_topic(connection, "piped")
        body = kafka.produce_body("piped", 0, record_batch())
        first = connection.correlation + 1
        for _ in range(500):
            connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
        answered = []
        while len(answered) < 500:
            answered += [correlation for correlation, _ in connection.receive()]
        assert answered == list(range(first, first + 500))
        assert kafka.list_offset(connection, "piped", 0, kafka.LATEST) == 500


def test_clients_that_stop_reading_hold_little_and_keep_nobody_waiting(args):
    """Each requests 180 MB and reads nothing; others are served, and a client that reads on gets
    everything."""
    clients, asked, size = 50, 200, 900_000
    with running(args, cores=1, sets=["send_queue_bytes_max=1048576"]) as broker:
        own = broker.connect()
        create_topic(own, "wanted")
        create_topic(own, "calm")
        assert produce(own, "wanted", record_batch([b"w" * size]))[0] == 0
        body = kafka.fetch_body("wanted", 0, 0, bytes_max=1 << 20)
        before = broker.resident_bytes()
        idle = [broker.connect() for _ in range(clients)]
        first = idle[0].correlation + 1
        for connection in idle:
            for _ in range(asked):
                connection.send(Api.FETCH, kafka.FETCH_VERSION, body)
        for number in range(200):
            assert produce(own, "calm", record_batch())[0] == 0
            error, high, _, data = kafka.fetch(own, "calm", 0, number)
            assert (error, high) == (0, number + 1) and data
        grown = broker.resident_bytes_max() - before
        print(f"    memory grew by {grown >> 20} MiB at most")
        assert grown < 160 << 20, f"memory grew by {grown >> 20} MiB"
        for connection in idle[:3]:
            answered = []
            while len(answered) < asked:
                for correlation, answer in connection.receive():
                    assert len(answer) > size, f"{len(answer)} bytes"
                    answered.append(correlation)
            assert answered == list(range(first, first + asked))


def test_large_requests_beyond_the_receive_memory_wait_for_each_other(args):
    sets = ["frame_bytes_max=8388608", "receive_buffers_mb=16"]
    with running(args, cores=1, sets=sets) as broker:
        create_topic(broker.connect(), "large")
        records = record_batch([b"x" * (7 << 20)])
        before = broker.resident_bytes()

        def send():
            own = broker.connect()
            for _ in range(3):
                error, _ = produce(own, "large", records)
                assert error == Error.MESSAGE_TOO_LARGE, f"error {error}"

        together([send] * 12)
        grown = broker.resident_bytes_max() - before
        print(f"    memory grew by {grown >> 20} MiB at most")
        assert grown < 48 << 20, f"memory grew by {grown >> 20} MiB"
