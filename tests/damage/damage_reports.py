"""The reports of a node about its damage: log, /metrics, /health, `highwater topic describe`."""

import json
import re

from damage import damage_base as bases
from kit.operations import ask, samples

CHANNELS = ("log", "metrics", "health", "describe")
LOUD = re.compile(r"\b(WARN|ERROR)\b")
DAMAGE_GAUGE = re.compile(
    r"highwater_(partitions_offline|partitions_with_holes|partitions_unvouched)\b"
    r'|highwater_quarantine_topics\{.*reason="unknown"'
)


class Reports:
    """The reports of a running broker; `silent` has the channels that lack a damage."""

    def __init__(self, broker, earlier):
        """`earlier`: the log of the starts before this one, because a file that is put aside is
        logged once."""
        self.lines = [line for line in [*earlier, *broker.log] if LOUD.search(line)]
        self.gauges, _ = samples(ask(broker, "/metrics").text)
        status, self.health_text = ask(broker, "/health")
        self.healthy = status == 200
        self.described = {}
        self.broker = broker

    def describe(self, topic):
        if topic not in self.described:
            code, said = bases.command(self.broker, "topic", "describe", topic, "--json")
            try:
                self.described[topic] = json.loads(said)["partitions"] if code == 0 else said
            except (ValueError, KeyError):
                self.described[topic] = said
        return self.described[topic]

    def in_log(self, partition):
        """A loud line that names the topic, or what the whole node has lost."""
        topic = partition[0]
        return [line for line in self.lines if topic in line] or [
            line for line in self.lines if "marks" in line or "ledger" in line
        ]

    def in_metrics(self):
        return [
            name for name, value in self.gauges.items() if DAMAGE_GAUGE.search(name) and value > 0
        ]

    def in_health(self, partition):
        """By name, or as one of those that are not vouched for, or of unknown topics."""
        try:
            told = json.loads(self.health_text)
        except ValueError:
            return not self.healthy
        damage = told.get("damage", {})
        named = [(one["topic"], one["partition"]) for one in damage.get("partitions", [])]
        unnamed = damage.get("unvouched") or told.get("unknown_topics_in_quarantine")
        return partition in named or unnamed

    def in_describe(self, partition):
        topic, index = partition
        told = self.describe(topic)
        # A topic that is not there is reported by an error.
        return isinstance(told, str) or any(
            one["partition"] == index and one.get("damaged") for one in told
        )

    def silent(self, partition):
        """The channels that do not report a partition's damage."""
        told = {
            "log": self.in_log(partition), "metrics": self.in_metrics(),
            "health": self.in_health(partition), "describe": self.in_describe(partition),
        }
        return [channel for channel in CHANNELS if not told[channel]]
