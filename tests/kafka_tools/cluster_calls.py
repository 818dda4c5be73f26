"""Calls of Kafka's tools about one topic of a cluster, and what they print as values."""

import json
import re

from clusters.cluster_load import TOPIC
from kit.waiting import until
from kafka_tools.step import Step

LIMIT_S, LOOK_AGAIN_S = 60, 0.2
PARTITION = re.compile(r"Partition: (\d+)\s+Leader: (\S+)\s+Replicas: (\S+)\s+Isr: (\S*)")


class Tools:
    """The tools, and what they print."""

    def __init__(self, side):
        self.side = side

    def say(self, command, code=0):
        """Standard output; both outputs of a call that has to fail with that code."""
        result = self.side.do(Step(command, command, limit_s=LIMIT_S))
        assert result.code == code, f"{command}: exit code {result.code}: {result.out}{result.err}"
        return result.out + result.err if code else result.out

    def partitions(self, *options):
        """{partition: (leader, replicas, in sync)}, as kafka-topics describes them."""
        said = self.say(" ".join(["topics --describe --topic", TOPIC, *options]))
        found = {}
        for partition, leader, replicas, in_sync in PARTITION.findall(said):
            lists = (sorted(map(int, ids.split(",")) if ids else ()) for ids in (replicas, in_sync))
            found[int(partition)] = (leader, *lists)
        return found

    def file(self, name, **document):
        path = self.side.directory / name
        path.write_text(json.dumps({"version": 1, **document}), encoding="utf-8")
        return path

    def proposal(self, nodes):
        """{partition: replicas}, as kafka-reassign-partitions spreads them over these nodes."""
        topics = self.file("topics.json", topics=[{"topic": TOPIC}])
        said = self.say(
            f"reassign-partitions --generate --topics-to-move-json-file {topics} "
            f"--broker-list {','.join(map(str, nodes))}"
        )
        moves = json.loads(said.split()[-1])["partitions"]
        return {one["partition"]: one["replicas"] for one in moves}

    def reassign(self, wanted, options, code=0, **more):
        """`wanted` are replicas by partition, `more` is said of each partition in the plan."""
        moves = [
            {"topic": TOPIC, "partition": partition, "replicas": replicas, **more}
            for partition, replicas in wanted.items()
        ]
        plan = self.file("plan.json", partitions=moves)
        return self.say(f"reassign-partitions --reassignment-json-file {plan} {options}", code)

    def wait_until_moved(self, wanted):
        wait(
            lambda: self.reassign(wanted, "--verify").count("is completed") == len(wanted),
            f"kafka-reassign-partitions finds its moves completed: {wanted}",
        )


def wait(holds, what):
    until(holds, what, LIMIT_S, LOOK_AGAIN_S)
