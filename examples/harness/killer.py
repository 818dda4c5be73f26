"""Kills the nodes of a cluster with SIGKILL and restarts them, one at a time, in a thread."""

import itertools
import threading
import time

from kit import procedures
from kit.cluster import Cluster

# Longer than `node_timeout_ms`, so that other nodes take over the partitions and groups.
DOWN_S = 2.0
UP_S = 2.0


class Killer:
    """A context manager. All nodes are up when it exits without an error."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.restarts = 0
        self.failure: Exception | None = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        try:
            for node in itertools.cycle(self.cluster.nodes):
                if self.stopping.wait(UP_S):
                    return
                assert self.cluster[node].is_running(), f"node {node} exited by itself"
                self.cluster[node].kill()
                time.sleep(DOWN_S)
                self.cluster.start_again([node])
                procedures.wait_until_whole(self.cluster)
                self.restarts += 1
        except Exception as failure:
            self.failure = failure

    def check(self) -> None:
        """Raises the error that ended the thread, if there was one."""
        if self.failure:
            raise self.failure

    def __enter__(self) -> "Killer":
        self.thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.stopping.set()
        self.thread.join()
        if kind is None:
            self.check()
