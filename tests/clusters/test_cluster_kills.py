"""Takes the nodes of a cluster away under load, one or all, and checks what clients were promised.

Three nodes, a topic with three replicas of each partition. A producer (confluent-kafka with its
defaults, a new one each round) numbers the records of each partition, a group's members read and
commit. By turns a node
that leads, the coordinator, the node that leads least, and all three at once are taken away and
given back. Checked:

  - every acknowledged record is there once, at the offset of its number: none lost, none twice, in
    order
  - a committed offset that was acknowledged is never behind again
  - the group is given every acknowledged record
  - in the end the replicas of each partition are equal, batch by batch

Printed: how long a record waited for its acknowledgement at most in each round, where its partition
had lost its leader and where it had lost a follower. With --kafka the same is done to Apache Kafka,
and its replicas are not compared; its nodes keep their clients when they stand still (--how stop),
and librdkafka waits a minute for the answers that they owe it.
"""

import contextlib
import faulthandler
import functools
import os
import random
import subprocess
import sys
import time

from clusters import replicas
from kit import binary, commands, machine
from kit.checks import parser
from kit.cluster import NODES, Cluster
from kit.kafka_cluster import KafkaCluster
from kit.waiting import until
from clusters.node_losses import WAYS, loss_of
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from groups.group_members import Group, Numbers
from groups.group_promises import check_commits, wait_for_all_records, wait_until_stable

TOPIC = "orders"
TURNS = ("leader", "coordinator", "follower", "all")
ROUND_LIMIT_S = 180
ANSWER_S = 5


class View:
    """What the cluster says of itself."""

    def __init__(self, address, topic):
        self.admin, self.topic = AdminClient({"bootstrap.servers": address, "log_level": 0}), topic

    def create_topic(self, partitions):
        new = NewTopic(self.topic, num_partitions=partitions, replication_factor=NODES)
        self.admin.create_topics([new])[self.topic].result(ANSWER_S)

    def ask(self):
        """(coordinator, {partition: leader}) once every partition has all its replicas."""

        def complete():
            with contextlib.suppress(KafkaException):
                told = self.admin.list_topics(self.topic, timeout=ANSWER_S)
                partitions = told.topics[self.topic].partitions
                in_sync = [len(one.isrs) == NODES and one.leader > 0 for one in partitions.values()]
                if in_sync and all(in_sync) and len(told.brokers) == NODES:
                    return told.controller_id, {p: one.leader for p, one in partitions.items()}
            return None

        return until(complete, "all nodes are there, and all replicas in sync", ROUND_LIMIT_S)


def chosen(turn, rng, coordinator, leaders):
    """The nodes that a round takes away."""
    nodes = list(range(1, NODES + 1))
    if turn == "all":
        return nodes
    if turn == "coordinator":
        return [coordinator]
    leads = {node: list(leaders.values()).count(node) for node in nodes}
    least = min(leads.values())
    if turn == "follower":
        return [rng.choice([node for node in nodes if leads[node] == least])]
    return [rng.choice([node for node in nodes if leads[node] > 0])]


def wait_for_news(numbers, partitions):
    """Until records are acknowledged that were sent from now on."""
    sent = numbers.sent

    def are_there():
        numbers.raise_failure()
        counts = numbers.acknowledged()
        return all(counts[partition] > sent for partition in partitions)

    until(are_there, "new records of every partition are acknowledged", ROUND_LIMIT_S, 0.01)


class Waits:
    """How long something took in the rounds, by what it was."""

    def __init__(self):
        self.seconds = {}

    def note(self, what, seconds):
        self.seconds.setdefault(what, []).append(seconds)

    def __str__(self):
        lines = []
        for what, seconds in sorted(self.seconds.items()):
            ordered = sorted(seconds)
            middle, late = (ordered[int(len(ordered) * part)] for part in (0.5, 0.99))
            lines.append(
                f"  {what + ':':16} p50 {middle * 1e3:5.0f} ms, p99 {late * 1e3:5.0f} ms, "
                f"max {ordered[-1] * 1e3:5.0f} ms in {len(ordered)} rounds"
            )
        return "\n".join(lines)


def run_round(args, rng, turn, loss, cluster, view, numbers, waits):
    coordinator, leaders = view.ask()
    # A client that has seen a node go avoids it for a while when that is back, longer each time
    # (reconnect.backoff.ms): it was not made for nodes that go every few seconds.
    numbers.renew()
    until(lambda: not numbers.renewing.is_set(), "the producer is done", ROUND_LIMIT_S, 0.01)
    wait_for_news(numbers, leaders)
    time.sleep(rng.uniform(0, 0.5))
    numbers.longest_s = [0.0] * args.partitions
    victims = chosen(turn, rng, coordinator, leaders)
    for node in victims:
        loss.take(cluster, node)
    if turn != "all":
        wait_for_news(numbers, leaders)
    loss.give_back(cluster, victims)
    wait_for_news(numbers, leaders)
    led = [p for p, leader in leaders.items() if leader in victims]
    for what, lost in (("leader gone", led), ("follower gone", leaders.keys() - set(led))):
        if lost:
            longest_s = max(numbers.longest_s[partition] for partition in lost)
            waits.note("all nodes gone" if turn == "all" else what, longest_s)
    return victims, max(numbers.longest_s)


def run(args, loss, cluster, log_path):
    rng, address = random.Random(args.seed), cluster.address
    view, waits = View(address, TOPIC), Waits()
    view.create_topic(args.partitions)
    numbers = Numbers(address, TOPIC, args.partitions, args.records_per_s, settings={})
    group = Group("readers", "eager", address, TOPIC, args.partitions, 2, numbers, log_path)
    wait_until_stable(address, group)
    # A leader that goes while librdkafka 2.16 asks it where a partition begins is asked once more
    # when it is back, and that late answer sends the consumer back to the beginning.
    until(group.has_committed, "a commit of every partition is acknowledged", ROUND_LIMIT_S)
    for number in range(1, args.rounds + 1):
        # A client that holds Python's lock would stop everything, this script included.
        faulthandler.dump_traceback_later(2 * ROUND_LIMIT_S, exit=True)
        turn = args.victim or TURNS[(number - 1) % len(TURNS)]
        victims, longest_s = run_round(args, rng, turn, loss, cluster, view, numbers, waits)
        commits = check_commits(address, group, TOPIC)
        stable_s = wait_until_stable(address, group)
        group.raise_failure()
        told = ", ".join(map(str, victims))
        print(
            f"  round {number}: {turn} (node {told}), longest wait {longest_s * 1e3:.0f} ms, "
            f"{sum(numbers.acknowledged())} records acknowledged, {commits} partitions committed, "
            f"group stable after {stable_s:.1f} s",
            flush=True,
        )
    faulthandler.cancel_dump_traceback_later()
    numbers.stop()
    wait_for_all_records([group], numbers)
    group.stop()
    check_commits(address, group, TOPIC)
    group.raise_failure()
    if not args.kafka:
        replicas.wait_until_equal(cluster, TOPIC)
        cluster.stop()
        replicas.compare(cluster, TOPIC, args.partitions)
    print(waits)
    return sum(numbers.acknowledged())


def tell_state(args, cluster):
    """Prints how each node sees the cluster, and which partitions take a new producer's records."""
    for node in cluster.nodes.values():
        for command in (("cluster", "status"), ("topic", "describe", TOPIC)):
            told = commands.run(args.binary, *command, address=node.address, limit_s=ANSWER_S)
            print(f"-- {node.address}: {' '.join(command)}\n{told.stdout}{told.stderr}")
    told = []
    producer = Producer({"bootstrap.servers": cluster.address, "log_level": 0})
    for partition in range(args.partitions):
        producer.produce(
            TOPIC, b"", partition=partition,
            on_delivery=lambda error, message: told.append((message.partition(), str(error))),
        )
    producer.flush(ANSWER_S)
    print(f"-- records of another producer, by partition with their errors: {sorted(told)}")


def arguments():
    words = parser(__doc__)
    binary.add_option(words)
    words.add_argument("--rounds", type=int, default=20, help="(default 20)")
    words.add_argument(
        "--how", choices=WAYS, default="kill",
        help="SIGKILL; SIGTERM; SIGSTOP, later SIGCONT; no connection to the other nodes; a disk "
        "that takes nothing, is slow, or full; a loss of power (default kill)",
    )
    words.add_argument("--kafka", action="store_true", help="Apache Kafka instead of Highwater")
    words.add_argument("--victim", choices=TURNS, help="the same in every round")
    words.add_argument("--partitions", type=int, default=4)
    words.add_argument("--records-per-s", type=int, default=1000)
    words.add_argument("--seed", type=int, default=int(time.time()))
    words.add_argument("--set", action="append", default=[], help="broker setting KEY=VALUE")
    words.add_argument("--keep", action="store_true", help="keep the data directories")
    return words.parse_args()


def maker(args):
    """What makes a cluster in a directory."""
    if args.kafka:
        return KafkaCluster
    return functools.partial(Cluster, args.binary, sets=args.set)


def main():
    args = arguments()
    print(f"cluster_kill9: {args.rounds} rounds, seed {args.seed}", flush=True)
    with (
        machine.directory("cluster-kill9", keep=args.keep, keep_failed=True) as directory,
        loss_of(args.how) as loss,
    ):
        cluster = loss.start(maker(args), directory)
        try:
            records = run(args, loss, cluster, directory / "readers.log")
        except BaseException as error:
            if not args.kafka:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    tell_state(args, cluster)
            print(cluster.said(), file=sys.stderr)
            cluster.kill()
            print(
                f"cluster_kill9: FAILED with seed {args.seed}: {type(error).__name__}: {error}; "
                f"data and the consumers' log kept in {directory}",
                file=sys.stderr,
                flush=True,
            )
            loss.__exit__(None, None, None)
            # Members may be in the middle of a call; nothing here is worth waiting for them.
            os._exit(1)
    print(
        f"cluster_kill9: {args.rounds} rounds ({args.how}), {records} records acknowledged; none "
        "lost, none twice, no commit back" + ("" if args.kafka else ", replicas equal")
    )


if __name__ == "__main__":
    main()
