"""Producers, readers and a group record histories, which must have none of Jepsen's anomalies.

Behind a relay some producers are short-lived. With TEST_ACKS=1 producers wait for one disk only,
and a cell with network partitions has to fail.
"""

import os
from collections import Counter

from histories import files
from histories.analysis import analyse
from histories.logs import highest_offsets, sends
from histories.totals import totals
from kit.waiting import until
from matrix.clients import Installed
from matrix.workload import Progress, Topic, Workload
from recording.clients import Clients
from recording.programs import PROGRAMS, SHORT_LIVED
from suite import needs

TOPIC, PARTITIONS = "orders", 4
ROLES = ("producer", "producer", "producer", "reader", "member", "member")
SHORT_LIVED_ROLES = (SHORT_LIVED, SHORT_LIVED, "producer", "reader", "member")
BEGIN_LIMIT_S = 120


class Plain(Workload):
    # Segments are as small as they may be, so that some are begun and closed during the faults.
    topics = (Topic(TOPIC, PARTITIONS, (f"segment.bytes={1 << 20}",), is_compared=True),)
    libraries = tuple(PROGRAMS)
    scenarios = (*Workload.scenarios, "healthy", "silent", "five-pause", "five-rf5")
    short_scenario = "standstill"

    @classmethod
    def needs(cls, clients: list[str]) -> list[needs.Need]:
        wanted: dict[str, list[needs.Need]] = {
            "java": [*needs.JAVA_TOOLS, Installed(PROGRAMS["java"])],
            "highwater": [needs.QUICK_BUILD],
        }
        return [need for client in clients for need in wanted.get(client, [])]

    def start(self) -> None:
        options = {
            "bootstrap-server": self.cluster.address, "topic": TOPIC, "partitions": PARTITIONS,
            "group": "desk", "acks": os.environ.get("TEST_ACKS", "all"),
        }
        self.roles = SHORT_LIVED_ROLES if self.stage.shape.has_relay else ROLES
        self.recorded = self.stage.enter_context(
            Clients(self.stage.directory, self.roles, self.clients, self.seed, options)
        )
        self.ends: Progress = {(role, it): -1 for role in self.roles for it in range(PARTITIONS)}
        until(self.recorded.are_at_work, "all clients have sent or read", BEGIN_LIMIT_S, 0.25)

    def progress(self) -> Progress:
        self.recorded.check()
        for process, role in enumerate(self.roles):
            for operation in self.recorded.news(process):
                for partition, offset in highest_offsets(operation).items():
                    self.ends[role, partition] = max(self.ends[role, partition], offset)
        return dict(self.ends)

    def check(self) -> str:
        self.recorded.check()
        self.recorded.stop()
        self.recorded.audit()
        history = self.recorded.history(self.faults)
        files.write(history, self.stage.directory)

        analysis = analyse(history)
        examples = {name: cases[0] for name, cases in analysis.anomalies.items()}
        assert not examples, f"{totals(analysis)}; one anomaly of each class: {examples}"
        # Their time limit outlasts the faults, so the broker has rejected a batch for good.
        given_up = [it for it in history if it.get("new-producer?") and "error" in it]
        assert not given_up, f"{len(given_up)} short-lived producers gave up, one: {given_up[0]}"

        ended = (operation for operation in history if operation["type"] != "invoke")
        outcomes = Counter(sent.is_acknowledged for it in ended for sent in sends(it))
        return (f"{outcomes[True]} records acknowledged, {outcomes[False]} unknown, "
                f"longest lag {analysis.lag_ns_max / 1e9:.1f} s")
