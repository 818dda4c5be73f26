"""The clients that several workloads use."""

import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from clients.install import install
from kit import commands, packages, secure_clients
from kit.environments import TESTS
from matrix.workload import LIMIT_S, Workload
from recording.programs import HERE, JAVA_OPTIONS
from suite import needs

# A topic and a partition.
Place = tuple[str, int]
JAVA = packages.CACHE / "java"


def settings(cluster: Any, **more: object) -> dict[str, Any]:
    """For librdkafka. An underscore in a keyword stands for a dot."""
    found = {"bootstrap.servers": cluster.address, "log_level": 0, "reconnect.backoff.max.ms": 200}
    if commands.is_secure(cluster.address):
        found |= secure_clients.properties("KCAT_CONFIG")
    return found | {key.replace("_", "."): value for key, value in more.items()}


class Reader:
    """Reads partitions from offset 0. OFFSET_OUT_OF_RANGE is an error for it."""

    def __init__(self, cluster: Any, places: Iterable[Place], level: str = "read_committed"):
        # The partitions whose end it has not reached yet.
        self.left = set(places)
        self.consumer = Consumer(settings(
            cluster, group_id="readers", enable_auto_commit=False, isolation_level=level,
            auto_offset_reset="error", enable_partition_eof=True, check_crcs=True,
        ))
        self.consumer.assign([TopicPartition(*place, 0) for place in self.left])

    def poll(self) -> list[Any]:
        messages = self.consumer.consume(10_000, 0.1)
        for message in messages:
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                self.left.discard((message.topic(), message.partition()))
        return [message for message in messages if not message.error()]

    def __enter__(self) -> "Reader":
        return self

    def __exit__(self, *_: object) -> None:
        self.consumer.close()


class Transactor:
    """Writes numbered records in transactions of `size`, and aborts every fourth transaction.

    `record` turns a number into a topic, a value, a key and a partition. A number that is neither
    `committed` nor `aborted` has an unknown outcome.
    """

    def __init__(self, load: Workload, size: int, record: Callable[[int], tuple[Any, ...]]) -> None:
        self.load, self.size, self.record = load, size, record
        self.sent = 0
        self.committed: set[int] = set()
        self.aborted: set[int] = set()
        self.on_acknowledged: Callable[[Any], None] = lambda _: None
        # A jump of the coordinator's clock times a transaction out, which fences its producer.
        self.may_be_fenced = load.stage.shape.has_clocks

    def run(self, **more: object) -> None:
        while not self.load.stopping.is_set():
            producer = Producer(settings(self.load.cluster, transactional_id="writer", **more))
            try:
                self._finish(producer.init_transactions)
                while not self.load.stopping.wait(0.05):
                    self._transact(producer)
            # confluent-kafka wraps a fatal error that arrives together with a delivery report.
            except (KafkaException, SystemError):
                if not self.may_be_fenced:
                    raise
            except ConnectionAbortedError:
                return

    def _transact(self, producer: Any) -> None:
        numbers = range(self.sent, self.sent + self.size)
        self.sent += self.size
        producer.begin_transaction()
        try:
            for number in numbers:
                producer.produce(*self.record(number), on_delivery=self._delivered)
            self._finish(producer.flush)
            if numbers.start % (4 * self.size):
                self._finish(producer.commit_transaction)
                self.committed.update(numbers)
                return
        except KafkaException as raised:
            # `produce` reports a transaction that has to be aborted as a wrong state.
            error = raised.args[0]
            if not error.txn_requires_abort() and error.code() != KafkaError._STATE:
                raise

        self.aborted.update(numbers)
        self._finish(producer.abort_transaction)

    def _delivered(self, error: Any, message: Any) -> None:
        if not error:
            self.on_acknowledged(message)

    def _finish(self, call: Callable[[float], object]) -> None:
        """Repeats a call until it is done, or the load has ended with the loss of its cluster."""
        nodes = self.load.cluster.nodes.values()
        for _ in range(2 * LIMIT_S):
            try:
                if not call(1):
                    return
            except KafkaException as raised:
                if not raised.args[0].retriable():
                    raise
            if self.load.stopping.is_set() and not any(node.is_running() for node in nodes):
                raise ConnectionAbortedError
        raise AssertionError(f"{call.__name__} does not finish")


@dataclass(frozen=True)
class Installed(needs.Need):
    """Installs before the test starts, because a private network reaches no registry."""

    function: Callable[..., object]
    arguments: tuple[object, ...] = ()

    def provide(self) -> None:
        self.function(*self.arguments)


class Program:
    """A copier or a worker in a process of its own, which appends its output to `history`."""

    LIBRARIES = ("librdkafka", "java", "franz-go")

    def __init__(
        self, load: Workload, library: str, role: str, history: Path,
        arguments: Callable[["Program"], list[str]] = lambda _: [],
    ) -> None:
        self.name, self.history, self.arguments = library, history, arguments
        self.log = history.with_name(f"{library}.log")
        programs: dict[str, list[Any]] = {
            # -E ignores PYTHONUNBUFFERED, under which lines of the history could be cut or mixed.
            "librdkafka": [TESTS.python, "-BE", HERE / role],
            "java": [
                "java", *JAVA_OPTIONS, "-Dorg.slf4j.simpleLogger.showDateTime=true",
                "-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
                "-cp", f"{JAVA}/classes:{JAVA}/lib/*", f"highwater.interop.{role.title()}",
            ],
            "franz-go": [packages.CACHE / "go" / "franz-go", role],
        }
        self.command = [*programs[library], load.cluster.address]
        self.starts = self.exits = 0
        self.start()
        load.stage.callback(self.kill)

    @staticmethod
    def needs(libraries: list[str]) -> list[needs.Need]:
        tools = {"java": needs.JAVA, "franz-go": (needs.GO,)}
        built = tuple(library for library in libraries if library in tools)
        return [*(need for it in built for need in tools[it]), Installed(install, (built,))]

    def start(self) -> None:
        self.starts += 1
        with self.history.open("a") as out, self.log.open("a") as log:
            self.position = out.tell()
            words = self.command + self.arguments(self)
            self.process = subprocess.Popen(words, stdout=out, stderr=log)

    def has_worked(self) -> bool:
        """Since its last start. Each of its lines in the history has its name."""
        return self.name in self.history.read_text()[self.position :]

    def keep_running(self) -> None:
        """An application is restarted after a fatal error, such as being fenced."""
        if self.process.poll() is not None:
            self.exits += 1
            self.start()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
