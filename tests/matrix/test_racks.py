"""Fifteen nodes in three racks, under stock clients with groups and transactions.

Each rack fails in turn, by kills and by cut links. Then two nodes die for good. `-s` shows how long
each failover took, beside that of one node.
"""

import contextlib
import json
import time
from dataclasses import replace

import pytest
from confluent_kafka import Producer

from kit import commands, kafka, machine, procedures
from kit.records import record_batch
from kit.waiting import until
from matrix.cell import LEADER_LIMIT_S, Cell
from matrix.scenarios import SCENARIOS
from matrix.stage import Stage
from matrix.workloads.plain import Plain
from matrix.workloads.transactions import Transactions

# The founders share a rack.
RACKS = "aaaaabbbbbccccc"
NODES = range(1, len(RACKS) + 1)
SHAPE = replace(
    Transactions.shape, nodes=len(RACKS), racks=RACKS, shards=1, has_network=True,
    settings=(*Transactions.shape.settings, "balancer_delay_ms=500", "offsets_topic_partitions=6",
              "transaction_state_log_num_partitions=6"),
)
PROBE, PROBE_PARTITIONS = "probe", 30


class PlainBeside(Plain):
    """Shares the cluster of the stage's first workload."""

    def start_cluster(self):
        return self.stage.sites[0].cluster


class Outages:
    def __init__(self, stage, loads):
        self.cluster, self.network = stage.sites[0].cluster, stage.sites[0].network
        self.cells = [Cell(load, SCENARIOS["healthy"]) for load in loads]
        self.away = []

    def present(self):
        return [node for node in NODES if node not in self.away]

    def ask(self, *words):
        address = ",".join(self.cluster[node].address for node in self.present())
        done = commands.run(self.cluster.binary, *words, "--json", address=address)
        return json.loads(done.stdout)

    def require_progress(self):
        for cell in self.cells:
            cell.require_progress()

    def wait_until_at_rest(self):
        procedures.wait_until_whole(self.cluster)
        procedures.command(self.cluster, "cluster", "balancer", "--wait")
        until(lambda: self.ask("cluster", "status")["survives"]["racks"] == ["a", "b", "c"],
              "any rack can fail")
        self.require_progress()

    def take(self, how, nodes):
        """Returns the seconds until every partition of the probe has acknowledged a record."""
        self.away += nodes
        began, left = time.monotonic(), set(range(PROBE_PARTITIONS))
        if how == "kill":
            for node in nodes:
                self.cluster[node].process.kill()
        else:
            self.network.separate(nodes)

        def have_all_acknowledged():
            # A node without a controller may close its connections for a moment.
            with contextlib.suppress(ConnectionError):
                self.produce(left)
            return not left

        until(have_all_acknowledged, lambda: f"{left} take records", LEADER_LIMIT_S, 0.01)
        return time.monotonic() - began

    def produce(self, left):
        """Removes the partitions that acknowledge a record."""
        with self.cluster[self.present()[0]].connect() as link:
            leaders = kafka.leaders(link, PROBE)
        for node in self.present():
            if batches := {it: record_batch() for it in left if leaders.get(it) == node}:
                with self.cluster[node].connect() as link:
                    errors = kafka.produce_errors(link, PROBE, batches)
                left.difference_update(it for it in errors if not errors[it])

    def fail_over(self, how, nodes):
        seconds = self.take(how, nodes)
        self.require_progress()

        if how == "kill":
            for node in nodes:
                self.cluster[node].kill()
            self.cluster.start_again(nodes)
        else:
            self.network.separate([])
        self.away = []
        self.wait_until_at_rest()
        return seconds

    def lose_for_good(self, node):
        def is_whole():
            status = self.ask("cluster", "status")
            rows = [it for it in status["nodes"] if it["id"] in self.away]
            is_vacated = all(it["replicas"] == 0 and it["voter"] is False for it in rows)
            survives = status["survives"] or {}
            return is_vacated and not status["moving"] and survives.get("racks") == ["a", "b", "c"]

        self.take("kill", [node])
        until(is_whole, lambda: str(self.ask("cluster", "status")), 120, 1)
        self.require_progress()


@pytest.mark.gate
@pytest.mark.timeout(3600)
@pytest.mark.needs(*SHAPE.needs(), *Transactions.needs(["librdkafka"]))
def test_each_rack_fails_and_two_nodes_die(args):
    with (
        machine.directory("racks", keep_failed=True) as directory,
        Stage(args.binary, directory, SHAPE) as stage,
        contextlib.closing(Transactions(stage, ["librdkafka"], args.seed)) as transactions,
        contextlib.closing(PlainBeside(stage, ["librdkafka"], args.seed)) as plain,
    ):
        cluster, loads = transactions.cluster, (transactions, plain)
        procedures.command(cluster, "topic", "create", PROBE, "-p", PROBE_PARTITIONS)
        for load in loads:
            load.start()
        outages = Outages(stage, loads)
        outages.wait_until_at_rest()

        for how in ("kill", "cut"):
            # Of single nodes, the controller's has the longest failover.
            controller = outages.ask("cluster", "status")["coordinator"]
            one_s = outages.fail_over(how, [controller])
            print(f"{how}, the controller's node: {one_s:.2f} s", flush=True)
            for rack in "abc":
                nodes = [node for node in NODES if RACKS[node - 1] == rack]
                has_controller = outages.ask("cluster", "status")["coordinator"] in nodes
                rack_s = outages.fail_over(how, nodes)
                print(f"{how}, rack {rack}{' with the controller' * has_controller}: "
                      f"{rack_s:.2f} s, {rack_s / one_s:.1f} times as long", flush=True)

        procedures.command(cluster, "config", "set", "--all-brokers", "healing.delay.ms=5000")
        for _ in range(2):
            outages.lose_for_good(outages.ask("cluster", "status")["coordinator"])

        for node in outages.away:
            cluster.nodes.pop(node).kill()
        for load in loads:
            print("summary:", load.check())


@pytest.mark.gate
@pytest.mark.needs(*SHAPE.needs())
def test_a_client_that_starts_in_a_cut_off_rack_finds_the_others(args):
    shape = replace(SHAPE, nodes=9, racks="aaabbbccc")
    with machine.directory("racks") as directory, Stage(args.binary, directory, shape) as stage:
        cluster = stage.start("main")
        procedures.command(cluster, "topic", "create", PROBE)
        procedures.wait_until_whole(cluster)
        stage.sites[0].network.separate([7, 8, 9])
        cluster[9].line(lambda it: "cut off from its cluster" in it, 30, "notice the cut")
        # A node lists a lost one for some more seconds, which would hide the fault.
        with cluster[1].connect() as link:
            until(lambda: kafka.broker_count(link) == 6, "the rack is no longer listed", 30, 1)

        producer = Producer({"bootstrap.servers": cluster[9].address, "log_level": 0})
        errors = []
        producer.produce(PROBE, "sent", on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        assert errors == [None]
