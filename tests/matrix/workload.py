"""The form of a workload: start, progress, check."""

import random
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, NamedTuple

from kit import commands
from matrix.scenarios import COMMON
from matrix.stage import Shape, Stage
from suite.needs import Need

# For any wait of a client. It outlasts the faults, and the clients' own time-outs.
LIMIT_S = 90
# Counters that only grow, by activity and partition or client: {("written", "orders", 0): 17}.
Progress = dict[tuple[object, ...], int]


class Topic(NamedTuple):
    name: str
    partitions: int
    settings: tuple[str, ...] = ()
    # By default that of the cluster's shape.
    replication_factor: int | None = None
    # Whether its replicas must have the same batches on disk in the end.
    is_compared: bool = False


class Workload:
    """Its topics exist on `cluster` before `start`."""

    shape = Shape()
    topics: tuple[Topic, ...] = ()
    # The client libraries that it can use. A cell uses those in `clients`.
    libraries: tuple[str, ...] = ("librdkafka",)
    scenarios: tuple[str, ...] = tuple(COMMON)
    # The scenario of its cell in the middle tier, which must not need root.
    short_scenario: str | None = None

    def __init__(self, stage: Stage, clients: list[str], seed: int) -> None:
        self.stage, self.clients, self.seed = stage, clients, seed
        self.random = random.Random(seed)
        # Client processes that faults may kill.
        self.programs: list[Any] = []
        # The faults so far, as operations of a history.
        self.faults: list[dict[str, Any]] = []
        self.stopping = threading.Event()
        self.tasks: list[Future[None]] = []

        self.cluster = self.start_cluster()
        self.pool = ThreadPoolExecutor(16)
        for topic in self.topics:
            factor = topic.replication_factor or stage.shape.replication_factor
            commands.output(
                stage.binary, "topic", "create", topic.name, "--partitions", topic.partitions,
                "--replication-factor", min(factor, len(self.cluster.nodes)),
                *(f"--config={it}" for it in topic.settings), address=self.cluster.address,
            )

    def start(self) -> None:
        """Starts the load, which runs until `check`."""
        raise NotImplementedError

    def progress(self) -> Progress:
        """Every counter has to grow. Each partition has at least one."""
        raise NotImplementedError

    def check(self) -> str:
        """Stops the load on a healthy cluster, asserts the guarantees, and returns a summary."""
        raise NotImplementedError

    def before_fault(self) -> None:
        """Called on a healthy cluster, before each tolerated fault and before a round's mixes."""

    def halfway(self) -> None:
        """Called on a healthy cluster, once half of the rounds are over, if there are several."""

    @classmethod
    def needs(cls, _clients: list[str], /) -> list[Need]:
        return []

    def start_cluster(self) -> Any:
        return self.stage.start("main")

    def spawn(self, *loops: Callable[[], None]) -> None:
        """Runs each in a thread. It must return once `stopping` is set."""
        self.tasks += map(self.pool.submit, loops)

    def tend(self) -> None:
        """Raises the failure of a thread, and restarts programs that have exited."""
        for task in filter(Future.done, self.tasks):
            task.result()
        for program in self.programs:
            program.keep_running()

    def stop_threads(self) -> None:
        self.stopping.set()
        while self.tasks:
            self.tasks.pop().result()

    def close(self) -> None:
        """Ends the threads, also after a failure, before the stage closes their clients."""
        self.stopping.set()
        self.pool.shutdown()
