"""A member joins a KIP-848 group of 1,000 members and 10,000 partitions, beside a producer."""

import time
from concurrent.futures import ThreadPoolExecutor

from kit import commands, groups
from kit.connection import Connection
from kit.consumer_protocol import heartbeat, heartbeat_body
from kit.encoding import Reader
from kit.waiting import until

from .bench import Bench, Line, at_most, median
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import CannotMeasure

KEYS = ["group_join_p99_ratio", "group_join_needless_pauses"]
GROUP, MEMBERS, PARTITIONS = "large", 1000, 10_000
# The default heartbeat interval.
INTERVAL_S = 5


class Member:
    def __init__(self, connection: Connection, number: int) -> None:
        self.connection, self.id, self.epoch, self.assignment = connection, str(number), 0, b"\1"
        self.owned: set[int] = set()
        self.revoked: set[int] = set()

    def beat(self) -> bool:
        """Whether there was news, which it acknowledges at once, as clients do."""
        body = heartbeat_body(GROUP, self.id, self.epoch, self.assignment)
        code, self.epoch, assignment = heartbeat(self.connection, body)
        if code:
            raise CannotMeasure(f"a heartbeat has failed with error {code}")
        if assignment is None or assignment == self.assignment:
            return False
        reader = Reader(assignment, 17)
        owned = set(reader.numbers("i" * reader.compact_count()) if assignment[0] > 1 else ())
        self.revoked |= self.owned - owned
        self.owned, self.assignment = owned, assignment
        self.beat()
        return True


def measure(bench: Bench) -> list[Line]:
    with bench.start_broker() as server, Connection.to(server.address) as connection:
        words = ("topic", "create", GROUP, "-p", PARTITIONS)
        commands.output(bench.broker, *words, address=server.address)
        bench.open_topic(server, "orders")
        until(lambda: groups.find_coordinator_error(connection, GROUP) == 0, "a coordinator")
        until(lambda: groups.offset_fetch(connection, GROUP, GROUP, [0])[0] == 0, "it has loaded")
        members = [Member(connection, it) for it in range(MEMBERS)]
        generator = LoadGenerator(bench.broker, bench.cores.client)
        run = (PRODUCE, server.address, "orders", *produce_arguments(100, 4, ["--rate", 2000], 1))

        def settle() -> None:
            until(lambda: not sum(it.beat() for it in members)
                  and sum(len(it.owned) for it in members) == PARTITIONS, "the group is stable")

        def window(joins: bool) -> float:
            with ThreadPoolExecutor(1) as pool:
                report = pool.submit(generator.run, *run, seconds=INTERVAL_S, what=f"join: {joins}")
                began, count = time.monotonic(), 0
                while not report.done():
                    count += 1
                    time.sleep(max(0, began + count * INTERVAL_S / MEMBERS - time.monotonic()))
                    members[count % len(members)].beat()
                    # When the generator has warmed up.
                    if joins and count == MEMBERS * 3 // 10:
                        members.append(Member(connection, len(members)))
                        members[-1].beat()
            return float(series_of(report.result(), PRODUCE)["latency"]["p99_us"])

        settle()
        quiet, busy, pauses = [], [], []
        for _ in range(bench.rounds):
            for member in members:
                member.revoked.clear()
            quiet.append(window(False))
            busy.append(window(True))
            settle()
            pauses.append(sum(len(it.revoked - members[-1].owned) for it in members))
    p99 = Line(KEYS[0], "producer's p99 while a member joins, against none", "us", quiet, busy)
    paused = Line(KEYS[1], "revoked partitions that the new member does not get", "", [], pauses)
    return [at_most(p99, median(busy) / median(quiet), 1.5), at_most(paused, max(pauses), 0)]
