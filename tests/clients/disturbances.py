"""What happens to a cluster, round and round, while clients or tools use it."""

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from kit import procedures
from kit.cluster import NODES
from kit.procedures import FOURTH, command

# A node that was killed stays away for a moment, and the next one follows when it is back for some
# time: a cluster outlives the loss of one node, not of two.
AWAY_S, BETWEEN_KILLS_S = 0.5, 4
# A group's new coordinator begins all sessions anew, as Kafka's does: with changes in closer order
# a member that has crashed would never be missed.
BETWEEN_CHANGES_S = 4
# A check that has run for this long is left in peace, because endless failovers may starve a group.
# So a check that still misses a record at its deadline has found a fault.
DISTURBED_S = 6


@contextlib.contextmanager
def repeating(one_round, cluster, needs_calm):
    """Runs rounds in a thread. At the end it finishes the last one, and raises any failure.

    While `needs_calm()` is true, the next step of a round waits.
    """
    ending = threading.Event()

    def pause(seconds):
        # A whole pause follows the calm, or the next step would always meet the start of a retry.
        while not ending.wait(seconds) and needs_calm():
            while needs_calm() and not ending.wait(0.1):
                pass

    def repeat():
        number = 0
        while not ending.is_set():
            one_round(cluster, number, pause)
            number += 1

    with ThreadPoolExecutor(1) as pool:
        rounds = pool.submit(repeat)
        try:
            yield
        finally:
            ending.set()
        rounds.result()


def kill_next(cluster, number, pause):
    """The nodes are killed in turn, and started again."""
    pause(BETWEEN_KILLS_S)
    node = cluster[1 + number % NODES]
    node.kill()
    time.sleep(AWAY_S)
    node.start_again()


def change_members(cluster, _number, pause):
    """A fourth node joins and gets its share, the others are restarted, and it leaves again."""

    def change(*words):
        command(cluster, *words)
        pause(BETWEEN_CHANGES_S)

    with procedures.fourth_node(cluster):
        command(cluster, "partition", "balance")
        change("partition", "elect-leaders")
        for node in cluster.nodes:
            procedures.restart(cluster, node)
            pause(BETWEEN_CHANGES_S)
        change("cluster", "drain", FOURTH)

    # Until it was stopped, new topics were given replicas there.
    command(cluster, "cluster", "drain", FOURTH)
    change("cluster", "remove", FOURTH, "--yes")
    procedures.wait_until_whole(cluster)
