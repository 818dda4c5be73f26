"""One script with one client: its own topic and group, its readers and writer, and its history."""

import functools
import itertools
import threading
import time
from collections.abc import Callable, Iterable

from everyday import hosts, judge
from everyday.cluster import NODE_IDS, Site
from everyday.history import (
    OPERATOR, Assigned, Called, Entry, Failed, NewLog, Note, Placed, Raised, Read, Recovered,
    Released, Returned, Sent, Stored,
)
from everyday.relay import Silence
from everyday.script import Script

# From the end of a cause until records flow. It covers a request timeout, a session timeout and a
# rebalance in a row, on a busy machine.
RECOVERY_S = 45.0
CLOSE_S = 30.0
# How long members get for a commit that they make every second.
COMMIT_S = 15.0
# The pause between new records while a recovery is awaited.
PROBE_S = 1.5
# Values are padded with this character.
PADDING = "."

_numbers = itertools.count()


class Stalled(Exception):
    """The client has not recovered, so the rest of its script would show nothing."""


class Run:
    def __init__(self, site: Site, host: hosts.Host, script: Script) -> None:
        self.site, self.host, self.script, self.client = site, host, script, host.client
        # Also the name of the group, and the beginning of each client id.
        self.topic = f"{self.client}-{next(_numbers)}"
        self.has_group = self.client != "polling"
        self.step, self.is_stalled = 0, False

        self.readers: list[str] = []
        self.writer = ""
        self.partitions = range(0)
        # The nodes of every partition, if the script needs two replicas.
        self.replicas: list[int] = []
        self.names, self.values = itertools.count(), itertools.count()

        # The lock of this condition guards the rest, which follows from the history.
        self.news = threading.Condition()
        self.began = time.monotonic()
        self.history: list[Entry] = []
        self.owned: dict[str, set[int]] = {}
        self.open_calls: dict[tuple[str, str], Called] = {}
        self.ended = set[str]()
        self.sent: dict[str, Sent] = {}
        # By partition: the offset after the last record that is known to be stored.
        self.ends: dict[int, int] = {}

    # The history.

    def now(self) -> float:
        return time.monotonic() - self.began

    def add(self, entry: Entry) -> None:
        with self.news:
            entry.time, entry.step = self.now(), self.step
            self.history.append(entry)
            match entry:
                case Assigned(reader, partitions):
                    self.owned[reader].update(partitions)
                case Released(reader, partitions):
                    self.owned[reader].difference_update(partitions)
                case Called(client, call):
                    self.open_calls[client, call] = entry
                case Returned(client, call):
                    self.open_calls.pop((client, call), None)
                    if call == "close":
                        self.ended.add(client)
                case NewLog(partition):
                    self.ends[partition] = 0
                case Sent(value=value):
                    self.sent[value] = entry
                case Stored(value, offset):
                    partition = self.sent[value].partition
                    self.ends[partition] = max(self.ends[partition], offset + 1)
            self.news.notify()

    def note(self, text: str) -> None:
        self.add(Note(text))

    def _on_report(self, name: str, verb: str, rest: str) -> None:
        words = [word.rstrip(PADDING) for word in rest.split()]
        match verb, words:
            case "record", [partition, offset, value]:
                self.add(Read(name, int(partition), int(offset), value))
            case "assigned" | "released", _:
                self.add((Assigned if verb == "assigned" else Released)(name, [*map(int, words)]))
            case "delivered", [value, offset]:
                self.add(Stored(value, int(offset)))
                self.add(Returned(name, value))
            case "failed", [value, *reason]:
                self.add(Failed(value, " ".join(reason)))
                self.add(Returned(name, value))
            case "committed" | "closed", _:
                self.add(Returned(name, "commit" if verb == "committed" else "close"))
            case _:
                self.add(Raised(name, rest))

    def wait(self, holds: Callable[[], object], limit_s: float) -> bool:
        with self.news:
            return bool(self.news.wait_for(holds, limit_s))

    def await_calls(self) -> None:
        """Until each has returned, or has missed its deadline."""
        with self.news:
            ends = [it.time + it.deadline_s for it in self.open_calls.values()]
        limit_s = max(ends, default=0) + judge.DEADLINE_SLACK_S + 0.1 - self.now()
        if not self.wait(lambda: not self.open_calls, limit_s):
            self.note(f"no result of {list(self.open_calls)}")

    # Clients.

    @property
    def clients(self) -> list[str]:
        return [*self.readers, self.writer]

    def _start(
        self, verb: str, settings: Callable[[int], hosts.Settings], forgotten: Silence | None = None
    ) -> str:
        number = next(self.names)
        name = f"{self.topic}-{verb}{number}"
        self.owned[name] = set()
        self.host.listeners[name] = self._on_report
        pairs = settings(number) | {"bootstrap.servers": self.site.bootstrap, "client.id": name}
        if forgotten:
            self.site.relay.forget_next(name, forgotten)

        self.note(f"{name} starts")
        self.host.tell(name, verb, self.topic, *(f"{key}={it}" for key, it in pairs.items()))
        return name

    def start_reader(self, forgotten: Silence | None = None) -> None:
        """The first of its connections that `forgotten` selects goes silent."""
        settings = functools.partial(hosts.reader_settings, self.client, self.script, self.topic)
        self.readers.append(self._start("read", settings, forgotten))

    def start_writer(self, settings: hosts.Settings) -> str:
        return self._start("write", lambda _: settings)

    def assign(self, partitions: Iterable[int], start: str) -> None:
        """Does for a reader without a group what a group would do."""
        for partition in [] if self.has_group else partitions:
            self.host.tell(self.readers[0], "assign", partition, start)

    def call(self, client: str, call: str, deadline_s: float) -> None:
        self.add(Called(client, call, deadline_s))
        self.host.tell(client, call)

    def stop(self, readers: list[str]) -> None:
        for reader in readers:
            self.call(reader, "close", CLOSE_S)
        self.readers = [it for it in self.readers if it not in readers]
        self.await_calls()

    def crash(self, readers: list[str]) -> None:
        for reader in readers:
            self.note(f"{reader} crashes")
            self.site.relay.crash(reader)
            self.host.tell(reader, "close")
        self.readers = [it for it in self.readers if it not in readers]

    def await_owners(self, readers: list[str]) -> bool:
        """Until these readers have divided all partitions among themselves."""

        def are_divided() -> bool:
            shares = [self.owned[it] for it in readers]
            return all(shares) and sorted(itertools.chain(*shares)) == list(self.partitions)

        return self.wait(are_divided, RECOVERY_S)

    def await_commits(self, holds: Callable[[int, int], bool], limit_s: float = COMMIT_S) -> None:
        """Gives the group time to commit. `holds` gets each partition and its offset, or -1."""
        deadline = self.now() + limit_s
        while self.has_group:
            offsets = self.site.committed(self.topic)
            if all(holds(it, offsets.get(it, -1)) for it in self.partitions):
                return
            if self.now() > deadline:
                self.note(f"the group has committed only {offsets}")
                return
            time.sleep(0.5)

    # Records.

    def announce(self, writer: str, partition: int, count: int, is_due: bool = False) -> list[str]:
        """New values, which the caller is about to send."""
        values = [f"v{next(self.values)}" for _ in range(count)]
        for value in values:
            self.add(Sent(writer, partition, value, is_due))
        return values

    def append(self, partition: int, count: int, size: int = 0) -> dict[str, int]:
        """The operator writes one batch. Returns the offset of each value."""
        values = self.announce(OPERATOR, partition, count)
        first = self.site.append(self.topic, partition, [it.ljust(size, PADDING) for it in values])
        offsets = {value: offset for offset, value in enumerate(values, first)}
        for value, offset in offsets.items():
            self.add(Stored(value, offset))
        return offsets

    def append_everywhere(self, count: int = 3) -> None:
        for partition in self.partitions:
            self.append(partition, count)

    def send(
        self, partition: int, count: int = 1, size: int = 0, *, is_due: bool = False,
        writer: str = "", deadline_s: float = hosts.DELIVERY_MS / 1000,
    ) -> None:
        """The client under test writes."""
        writer = writer or self.writer
        values = self.announce(writer, partition, count, is_due)
        for value in values:
            self.add(Called(writer, value, deadline_s))
        self.host.tell(writer, "send", partition, *(it.ljust(size, PADDING) for it in values))

    def nodes_of(self, partition: int) -> list[int]:
        return self.replicas or [NODE_IDS[(self.script.seed + partition // 2) % len(NODE_IDS)]]

    def create_topic(self, count: int) -> None:
        self.partitions = range(count)
        self.site.create(self.topic, [self.nodes_of(it) for it in self.partitions])
        for partition in self.partitions:
            self.add(NewLog(partition, self.script.start == "earliest"))

    # The frame of every script.

    def recover(self, limit_s: float = RECOVERY_S) -> None:
        """The cause has passed. Writes to every partition until all clients are at work again."""
        recovery = Recovered(limit_s, list(self.partitions), list(self.readers), self.writer)
        since = len(self.history)
        self.add(recovery)

        def idle() -> judge.Idle:
            with self.news:
                return judge.idle_after(recovery, self.history[since:])

        while still := idle():
            is_hopeless = self.writer in self.ended and not still.unread and not still.readers
            if is_hopeless or self.now() > recovery.time + limit_s:
                raise Stalled
            with self.news:
                values = (call for client, call in self.open_calls if client == self.writer)
                busy = {self.sent[value].partition for value in values}
            for partition in still.unwritten - busy:
                self.send(partition)
            for partition in self.partitions if still.readers else still.unread:
                self.append(partition, 1)
            self.wait(lambda: not idle(), PROBE_S)
        self.await_calls()

        # Until its first commit, a group that starts at the end has nowhere to resume.
        if self.script.start == "latest":
            self.await_commits(lambda _, offset: offset >= 0)

    def open(self) -> None:
        """Ends with members that have positions. From the end, they have had no record yet."""
        self.create_topic(self.script.partitions)
        self.append_everywhere()
        self.writer = self.start_writer(hosts.writer_settings(self.client, self.script))

        # One by one, so that the first member leads a classic group.
        for _ in range(self.script.members if self.has_group else 1):
            self.start_reader()
            self.assign(self.partitions, self.script.start)
            if not self.await_owners(self.readers):
                self.recover()
        if self.script.start == "earliest":
            self.recover()
            return

        # librdkafka commits only what it has read, and just needs the time to look up the end.
        limit_s = 3 if self.client == "librdkafka" else COMMIT_S
        self.await_commits(lambda _, offset: offset >= 0, limit_s)
        self.add(Placed())
        self.send(0, is_due=True)
        self.await_calls()

    def close(self) -> None:
        if self.writer:
            self.host.tell(self.writer, "close")
        if self.is_stalled:
            self.crash(self.readers)
        else:
            self.stop(self.readers)
        for name in self.owned:
            del self.host.listeners[name]
