"""Mirrors plain, compacted and transactional topics under load, and kills nodes on both sides.

From Apache Kafka the run ends in a promotion. From a Highwater cluster it goes through the loss of
that cluster, a failover, the way back and a promotion.
"""

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kit import apache_kafka, binary, checks, commands, environments, machine
from kit.cluster import Cluster
from kit.mirrors import Mirror
from kit.procedures import wait_until_whole

rdkafka = environments.TESTS.load("confluent_kafka")
COMPACTED = ("cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0.01")
TOPICS = {"plain": (), "payments": (), "table": COMPACTED}
SETS = ("offsets_topic_partitions=3", "transaction_state_log_num_partitions=3",
        "log_cleaner_backoff_ms=1000", "group_initial_rebalance_delay_ms=0")
NUMBERS = itertools.count()


def client(kind: str, server: Any, **more: object) -> Any:
    settings = {"bootstrap_servers": server.address, "reconnect_backoff_max_ms": 200, **more}
    named = {key.replace("_", "."): it for key, it in settings.items()}
    return getattr(rdkafka, kind)(named | {"log_level": 0})


def member(server: Any) -> Any:
    """With automatic storing, closing a consumer commits past unread transactions."""
    consumer = client("Consumer", server, group_id="billing", auto_offset_reset="earliest",
                      auto_commit_interval_ms=200, enable_partition_eof=True,
                      enable_auto_offset_store=False)
    consumer.subscribe(["payments"])
    return consumer


class Load:
    def __init__(self) -> None:
        self.stopping = threading.Event()
        self.committed, self.aborted, self.read = set[int](), set[int](), set[int]()

    def write(self, server: Any) -> None:
        producer = client("Producer", server, enable_idempotence=True, compression_type="lz4")
        while not self.stopping.wait(0.01):
            number = next(NUMBERS)
            producer.produce("plain", f"{number:100}")
            producer.produce("table", str(number) if number % 11 else None, str(number % 97))
            producer.poll(0)
        assert not producer.flush(120)

    def pay(self, server: Any) -> None:
        while not self.stopping.is_set():
            producer = client("Producer", server, transactional_id="payer", compression_type="zstd")
            # The outcome of an interrupted transaction is unknown, so neither set has it.
            with contextlib.suppress(rdkafka.KafkaException):
                producer.init_transactions(60)
                while not self.stopping.wait(0.02):
                    numbers = list(itertools.islice(NUMBERS, 5))
                    producer.begin_transaction()
                    for it in numbers:
                        producer.produce("payments", f"{it:100}", str(it))
                    producer.flush(60)
                    if random.random() < 0.3:
                        self.aborted.update(numbers)
                        producer.abort_transaction(60)
                    else:
                        producer.commit_transaction(60)
                        self.committed.update(numbers)

    def bill(self, server: Any) -> None:
        """It is slower than the payer, so the group lags."""
        with contextlib.closing(member(server)) as consumer:
            while not self.stopping.wait(0.1):
                if (message := consumer.poll(0)) and not message.error():
                    self.read.add(int(message.value()))
                    with contextlib.suppress(rdkafka.KafkaException):
                        consumer.store_offsets(message)

    @contextlib.contextmanager
    def on(self, server: Any) -> Iterator[None]:
        self.stopping.clear()
        with ThreadPoolExecutor() as pool:
            tasks = [pool.submit(it, server) for it in (self.write, self.pay, self.bill)]
            try:
                yield
                time.sleep(5)
            finally:
                self.stopping.set()
            for task in tasks:
                task.result()


def kill(mirror: Mirror, kills: int) -> None:
    """Half of them on each side. One side often restarts while the other is down."""
    for _ in range(kills // 2):
        time.sleep(random.uniform(1, 2.5))
        victims = [it[random.randint(1, 3)] if isinstance(it, Cluster) else it
                   for it in random.sample([mirror.source, mirror.target], 2)]
        for victim in victims:
            assert victim.is_running(), victim.output.tail()
            victim.kill()
            time.sleep(random.uniform(0, 0.5))
        for victim in victims:
            victim.start_again()


def unread(server: Any) -> list[int]:
    found, ended = [], set[int]()
    with contextlib.closing(member(server)) as consumer:
        while len(ended) < 3:
            assert (message := consumer.poll(90)) is not None, "the group does not reach the end"
            if message.error():
                ended.add(message.partition())
            else:
                found.append(int(message.value()))
    return sorted(found)


def numbers(mirror: Mirror, topic: str) -> set[int]:
    return {int(it.split()[-1]) for it in mirror.read(mirror.target, topic)}


def promote(mirror: Mirror, load: Load, set_aside: set[int]) -> None:
    wait_until_whole(mirror.target)
    mirror.run("promote", "--yes", "--timeout=3m")
    print(mirror.run("verify"))
    mirror.compare("plain", "payments")
    stored, rest = numbers(mirror, "payments"), unread(mirror.target)
    assert rest and rest == unread(mirror.source), "the group goes on elsewhere"
    skipped = sorted(stored - load.read - {*rest})
    assert load.read and not skipped, f"the group read {len(load.read)}, and skips {skipped[:20]}"
    assert not load.read & {*rest}, "the group repeats records"
    print(f"{len(stored)} payments, {len(load.aborted)} aborted, {len(set_aside)} set aside; the "
          f"group read {len(load.read)} and then {len(rest)}")
    lost, visible = load.committed - stored - set_aside, load.aborted & (stored | set_aside)
    assert stored >= load.read | {*rest} or set_aside, "librdkafka has read more than was copied"
    outcome = f"both sides lack the committed {lost}, or have aborted {visible}"
    if lost | visible:
        # After a kill, Kafka's own log can lack the markers of a commit that librdkafka reported.
        assert not isinstance(mirror.source, Cluster), outcome
        print(f"Apache Kafka has torn a transaction: {outcome}")


def fail_over_and_back(mirror: Mirror, load: Load, kills: int) -> None:
    old, new = mirror.source, mirror.target
    with load.on(old):
        kill(mirror, kills // 2)
        mirror.run("pause")
    old.kill()
    print(mirror.run("failover", "--yes"))
    with load.on(new):
        old.start_again([1, 2, 3])
        wait_until_whole(old)
        back = Mirror(old, new).create("--yes")
        kill(back, kills // 2)
    promote(back, load, numbers(back, "payments.diverged-*"))


def start_kafka(directory: Path) -> Any:
    apache_kafka.fetch()
    # A restarted broker waits until its former session has expired.
    settings = ("log.cleaner.backoff.ms=500", "broker.session.timeout.ms=2000",
                "broker.heartbeat.interval.ms=300", "")
    return apache_kafka.ApacheKafka(directory, "\n".join(settings),
                                    {"KAFKA_OPTS": "-XX:TieredStopAtLevel=1"})


def main() -> None:
    parser = checks.parser(__doc__)
    binary.add_option(parser)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--kafka", action="store_true", help="the source is Apache Kafka")
    args, load = parser.parse_args(), Load()
    with (machine.directory("mirror", keep_failed=True) as path,
          Cluster(args.binary, path / "new", sets=SETS) as new,
          start_kafka(path) if args.kafka else Cluster(args.binary, path, sets=SETS) as old):
        for topic, settings in TOPICS.items():
            commands.output(args.binary, "topic", "create", topic, "-p3",
                            *(f"--config={it}" for it in settings), address=old.address)
        mirror = Mirror(new, old).create()
        if args.kafka:
            with load.on(old):
                kill(mirror, args.kills)
            promote(mirror, load, set())
        else:
            fail_over_and_back(mirror, load, args.kills)
    print(f"passed with {args.kills} kills")


if __name__ == "__main__":
    main()
