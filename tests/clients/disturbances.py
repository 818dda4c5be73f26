"""What happens to a cluster, round and round, while clients or tools use it."""

import threading
import time

from kit import procedures
from kit.checks import FAILURES, reason
from kit.cluster import NODES
from kit.procedures import FOURTH, command

# A node that was killed stays away for a moment, and the next one follows when it is back for some
# time: a cluster outlives the loss of one node, not of two.
AWAY_S, BETWEEN_KILLS_S = 0.5, 4
# A group's new coordinator begins all sessions anew, as Kafka's does: with changes in closer order
# a member that has crashed would never be missed.
BETWEEN_CHANGES_S = 4


class Disturbance:
    """A context manager. Rounds go on in a thread until it is left; the last one is finished."""

    # The name of its check, and what `count` counts.
    NAME = COUNTED = None

    def __init__(self, cluster):
        self.cluster, self.count, self.failure = cluster, 0, None
        self.ending = threading.Event()
        self.thread = threading.Thread(target=self._run)

    def one_round(self):
        raise NotImplementedError

    def _run(self):
        try:
            while not self.ending.is_set():
                self.one_round()
                self.count += 1
        except FAILURES as failure:
            self.failure = f"after {self.count} {self.COUNTED}: {reason(failure)}"

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.thread.join()


class Killings(Disturbance):
    """The nodes are killed in turn, and started again."""

    NAME, COUNTED = "killed", "kills"

    def one_round(self):
        self.ending.wait(BETWEEN_KILLS_S)
        node = self.cluster[1 + self.count % NODES]
        node.kill()
        time.sleep(AWAY_S)
        node.start_again()


class Changes(Disturbance):
    """A fourth node joins and gets its share, the others are restarted, and it leaves again."""

    NAME, COUNTED = "changed", "rounds of changes"

    def one_round(self):
        with procedures.fourth_node(self.cluster):
            command(self.cluster, "partition", "balance")
            self.change("partition", "elect-leaders")
            for node in self.cluster.nodes:
                procedures.restart(self.cluster, node)
                self.ending.wait(BETWEEN_CHANGES_S)
            self.change("cluster", "drain", FOURTH)
        # Until it was stopped, new topics were given replicas there.
        command(self.cluster, "cluster", "drain", FOURTH)
        self.change("cluster", "remove", FOURTH, "--yes")
        procedures.wait_until_whole(self.cluster)

    def change(self, *words):
        command(self.cluster, *words)
        self.ending.wait(BETWEEN_CHANGES_S)
