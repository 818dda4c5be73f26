"""A producer numbers the records of each partition, and consumer groups read them and commit.

  - Each acknowledged record is stored once, at the offset of its number.
  - OffsetFetch never returns less than an acknowledged commit.
  - After each fault every group becomes Stable by itself, and each partition has exactly one owner.
  - A partition's new owner starts between the last acknowledged commit and the last one sent.
  - Offsets have no gap within one assignment, and every group receives every acknowledged record.
"""

import faulthandler
import time
from typing import ClassVar

from kit.waiting import until
from matrix.group_members import SOON, Group, Numbers
from matrix.group_promises import check_commits, wait_for_all_records, wait_until_stable
from matrix.workload import LIMIT_S, Progress, Topic, Workload
from suite import needs

TOPIC, PARTITIONS, MEMBERS_MAX = "numbers", 4, 3
STORM_S = (0.2, 3)
HANG_S = 360


class SteadyGroup(Workload):
    """One member reads what producers with librdkafka's default timings write."""

    topics = (Topic(TOPIC, PARTITIONS, is_compared=True),)
    scenarios: tuple[str, ...] = ("roles",)

    kinds: tuple[str, ...] = ("eager",)
    has_debug_log = True
    records_per_s = 1000
    producer_settings: ClassVar[dict[str, int]] = {}

    def start(self) -> None:
        self.stacks = self.stage.enter_context((self.stage.directory / "hang.txt").open("w"))
        self.stage.callback(faulthandler.cancel_dump_traceback_later)
        self.limit_hang()

        address = self.cluster.address
        self.numbers = Numbers(
            address, TOPIC, PARTITIONS, self.records_per_s, self.producer_settings
        )
        self.stage.callback(self.numbers.ending.set)
        self.groups: list[Group] = []
        for kind in self.kinds:
            log = self.stage.directory / f"{kind}.log" if self.has_debug_log else None
            group = Group(kind, kind, address, TOPIC, PARTITIONS, MEMBERS_MAX, self.numbers, log)
            self.stage.callback(group.stop)
            self.groups.append(group)

        # If a leader goes down while librdkafka 2.16 asks it for a partition's start, the client
        # asks again later, and that response sends the consumer back to the start.
        for group in self.groups:
            until(group.has_committed, f"{group.name} has committed every partition", LIMIT_S)
        self.spawn(self.watch_commits)

    def limit_hang(self) -> None:
        """A client that holds Python's lock would stop everything, pytest's time limit included."""
        faulthandler.dump_traceback_later(HANG_S, exit=True, file=self.stacks)

    def watch_commits(self) -> None:
        """Runs all the time, because the members' next commit would hide one that was lost."""
        while not self.stopping.wait(0.05):
            for group in self.groups:
                check_commits(self.cluster.address, group, TOPIC)

    def tend(self) -> None:
        super().tend()
        self.numbers.raise_failure()
        for group in self.groups:
            group.raise_failure()

    def progress(self) -> Progress:
        counts: Progress = {
            ("written", partition): count
            for partition, count in enumerate(self.numbers.acknowledged())
        }
        for group in self.groups:
            for partition, offset in group.acknowledged_commits().items():
                counts["committed", group.name, partition] = offset
        return counts

    def check_groups(self) -> None:
        self.limit_hang()
        for group in self.groups:
            check_commits(self.cluster.address, group, TOPIC)
            wait_until_stable(self.cluster.address, group)
        self.tend()

    def before_fault(self) -> None:
        self.check_groups()

        # A producer avoids a node for longer each time it goes down (reconnect.backoff.ms).
        self.numbers.renew()
        until(lambda: not self.numbers.renewing.is_set(), "the producer is replaced", LIMIT_S, 0.01)
        sent = self.numbers.sent

        def is_writing() -> bool:
            self.tend()
            return bool(min(self.numbers.acknowledged()) > sent)

        until(is_writing, "the new producer writes to every partition", LIMIT_S, 0.01)
        time.sleep(self.random.uniform(0, 0.5))

    def check(self) -> str:
        self.check_groups()
        self.stop_threads()
        self.numbers.stop()
        wait_for_all_records(self.groups, self.numbers)

        for group in self.groups:
            group.stop()
            check_commits(self.cluster.address, group, TOPIC)
            group.raise_failure()
        takeovers = {group.name: group.assignments for group in self.groups}
        return f"{sum(self.numbers.acknowledged())} records, takeovers: {takeovers}"


class Rebalances(SteadyGroup):
    """Members of three kinds of group join and leave, so that each fault meets rebalances."""

    scenarios = ("standalone", "roles")
    short_scenario = "standalone"

    kinds = ("eager", "cooperative", "static")
    has_debug_log = False
    records_per_s = 400
    producer_settings = SOON

    @classmethod
    def needs(cls, _clients: list[str], /) -> list[needs.Need]:
        # After a failure, members that are leaving may be in a call. They end with the process.
        return [needs.OWN_PROCESS]

    def before_fault(self) -> None:
        self.check_groups()

        deadline = time.monotonic() + self.random.uniform(*STORM_S)
        while time.monotonic() < deadline:
            self.random.choice(self.groups).join_or_leave(self.random)
            time.sleep(self.random.uniform(0.02, 0.25))
