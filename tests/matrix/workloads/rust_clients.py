"""The polling client and the async API of our own library write and read numbered records.

No record may fail, be lost, repeat or change its place. Only the group's member may read one again.
"""

import os
import subprocess
from collections import defaultdict

from clients import built
from kit import commands
from kit.waiting import until
from matrix.clients import Reader
from matrix.workload import LIMIT_S, Progress, Topic, Workload
from suite import needs

TOPIC, PARTITIONS = "numbers", 3
PRODUCERS = ("polling-producer", "async-producer")
CONSUMERS = ("polling-consumer", "async-consumer")
# An offset and a value.
Entry = tuple[int, str]


class RustClients(Workload):
    topics = (Topic(TOPIC, PARTITIONS),)
    scenarios = (*Workload.scenarios, "silent", "frozen")
    short_scenario = "kill"

    @classmethod
    def needs(cls, _clients: list[str], /) -> list[needs.Need]:
        return [needs.QUICK_BUILD]

    def start(self) -> None:
        history, self.log = self.stage.directory / "numbers", self.stage.directory / "numbers.log"
        words = [built.program("numbers"), self.cluster.address, TOPIC, str(PARTITIONS)]
        if commands.is_secure(self.cluster.address):
            words.append(os.environ["KCAT_CONFIG"])
        with history.open("w") as out, self.log.open("w") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=out, stderr=log)
        self.stage.enter_context(self.process)
        self.stage.callback(self.process.kill)

        self.history, self.partial_line = self.stage.enter_context(history.open()), ""
        self.done: set[str] = set()
        self.entries: dict[tuple[str, int], list[Entry]] = {
            (role, partition): []
            for role in (*PRODUCERS, *CONSUMERS) for partition in range(PARTITIONS)
        }
        until(lambda: all(self.progress().values()), "every role works", LIMIT_S, 0.25)

    def progress(self) -> Progress:
        assert self.process.poll() is None, self.log.read_text()
        *lines, self.partial_line = (self.partial_line + self.history.read()).split("\n")
        for role, *fields in map(str.split, lines):
            if fields == ["done"]:
                self.done.add(role)
            else:
                self.entries[role, int(fields[0])].append((int(fields[1]), fields[2]))
        return {place: len(entries) for place, entries in self.entries.items()}

    def read_logs(self) -> dict[int, list[Entry]]:
        logs: dict[int, list[Entry]] = defaultdict(list)
        with Reader(self.cluster, [(TOPIC, it) for it in range(PARTITIONS)]) as reader:
            def has_ended() -> bool:
                for message in reader.poll():
                    logs[message.partition()].append((message.offset(), message.value().decode()))
                return not reader.left

            until(has_ended, "librdkafka reads the topic", LIMIT_S, 0)
        return logs

    def check_partition(self, partition: int, log: list[Entry]) -> None:
        offsets = {value: offset for offset, value in log}
        assert len(offsets) == len(log), f"partition {partition} has a duplicate"
        for role in PRODUCERS:
            acknowledged = self.entries[role, partition]
            # The broker may acknowledge a repeated batch without its offset.
            moved = [it for it in acknowledged if it[0] not in (-1, offsets[it[1]])]
            assert not moved, f"{role} was told other offsets: {moved[:5]}"

            prefix = role.removesuffix("producer")
            stored = [int(value[len(prefix):]) for _, value in log if value.startswith(prefix)]
            sent = range(partition, PARTITIONS * len(acknowledged), PARTITIONS)
            assert stored == list(sent), f"{role} in partition {partition}"

        def has_read_all() -> bool:
            self.progress()
            return all(log[-1] in self.entries[role, partition] for role in CONSUMERS)

        until(has_read_all, f"both consumers read partition {partition}", LIMIT_S, 0.25)
        assert self.entries["polling-consumer", partition] == log
        assert sorted(set(self.entries["async-consumer", partition])) == log

    def check(self) -> str:
        assert self.process.stdin
        self.process.stdin.close()
        until(lambda: self.progress() and self.done == {*PRODUCERS}, "all results", LIMIT_S, 0.25)

        logs = self.read_logs()
        for partition in range(PARTITIONS):
            self.check_partition(partition, logs[partition])
        return f"{sum(map(len, logs.values()))} records, each stored once and read by both"
