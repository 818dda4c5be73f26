"""The four rules of a history, and the comparison of our clients with the stock ones."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from everyday.history import (
    OPERATOR, Assigned, Called, Entry, Failed, Harmless, NewLog, Placed, Raised, Read, Recovered,
    Returned, Sent, Stored, Waived,
)

# A loaded machine may be this late with a result.
DEADLINE_SLACK_S = 10.0
# The group gives a partition away once its owner's session has ended. The former owner's own
# clock may take this much longer to tell it so.
HANDOVER_SLACK_S = 4.0


class Rule(StrEnum):
    NO_SKIP = "no record is skipped"
    ONE_READER = "no partition has two readers"
    DEADLINE = "every deadline holds"
    GOES_ON = "work goes on"


@dataclass(frozen=True)
class Breach:
    """Two are equal if the same side of a client breaks the same rule in the same event."""

    step: int
    rule: Rule
    side: str
    detail: str = field(default="", compare=False)


@dataclass
class _Log:
    is_owed_from_start: bool
    # Each record, and whether it was sent after the readers were placed.
    records: list[tuple[Sent, bool]] = field(default_factory=list)


def _logs(history: Sequence[Entry]) -> list[_Log]:
    logs, current, placed = [], {}, set[int]()
    for entry in history:
        match entry:
            case NewLog(partition, is_owed_from_start):
                current[partition] = _Log(is_owed_from_start)
                logs.append(current[partition])
                placed.discard(partition)
            case Placed():
                placed = set(current)
            case Sent(partition=partition):
                current[partition].records.append((entry, partition in placed))
    return logs


def skipped_records(history: Sequence[Entry]) -> Iterator[Breach]:
    """A record is skipped if nobody has read it, and somebody a later one of its log."""
    offsets = {it.value: it.offset for it in history if isinstance(it, Stored) and it.offset >= 0}
    read = {it.value for it in history if isinstance(it, Read)}
    waived = {value for it in history if isinstance(it, Waived) for value in it.values}

    for log in _logs(history):
        reached = [offsets[it.value] for it, _ in log.records if it.value in read & offsets.keys()]
        if not reached:
            continue
        for record, is_placed in log.records:
            offset = offsets.get(record.value)
            if offset is None or record.value in read or record.value in waived:
                continue
            is_owed = log.is_owed_from_start or is_placed or offset > min(reached)
            if is_owed and offset < max(reached):
                detail = f"{record.value} at offset {offset} of partition {record.partition}"
                yield Breach(record.step, Rule.NO_SKIP, "reader", detail)


def dropped_records(history: Sequence[Entry]) -> Iterator[Breach]:
    """A writer skips a record by failing it, although the cluster would have taken it."""
    due = {it.value: it for it in history if isinstance(it, Sent) and it.is_due}
    for entry in history:
        if isinstance(entry, Failed) and entry.value in due:
            detail = f"{entry.value} has failed: {entry.reason}"
            yield Breach(due[entry.value].step, Rule.NO_SKIP, "writer", detail)


def second_readers(history: Sequence[Entry]) -> Iterator[Breach]:
    """A former owner may repeat old records, but gets none from well after the handover."""
    sent = {it.value: it.time for it in history if isinstance(it, Sent)}
    owners = defaultdict[int, set[str]](set)
    # When another reader got the partition, by former owner and partition.
    replaced: dict[tuple[str, int], Assigned] = {}

    for entry in history:
        match entry:
            case Assigned(reader, partitions):
                for partition in partitions:
                    for former in owners[partition]:
                        replaced.setdefault((former, partition), entry)
                    owners[partition].add(reader)
                    replaced.pop((reader, partition), None)
            case Read(reader, partition, _, value) if (reader, partition) in replaced:
                handover = replaced[reader, partition]
                if sent[value] > handover.time + HANDOVER_SLACK_S:
                    detail = f"{reader} reads {value}, but {handover.reader} has its partition"
                    yield Breach(entry.step, Rule.ONE_READER, "reader", detail)


def missed_deadlines(history: Sequence[Entry]) -> Iterator[Breach]:
    """A call that is still open counts only if the history goes on beyond its deadline."""
    returned = {(it.client, it.call): it.time for it in history if isinstance(it, Returned)}
    for entry in history:
        if isinstance(entry, Called):
            taken_s = returned.get((entry.client, entry.call), history[-1].time) - entry.time
            if taken_s > entry.deadline_s + DEADLINE_SLACK_S:
                side = entry.call if entry.call in ("commit", "close") else "writer"
                detail = f"{entry.call} of {entry.client} exceeds {entry.deadline_s:g} s"
                yield Breach(entry.step, Rule.DEADLINE, side, detail)


@dataclass
class Idle:
    """Those that have had no new record since a recovery."""

    unread: set[int]
    readers: set[str]
    unwritten: set[int]

    def __bool__(self) -> bool:
        return bool(self.unread or self.readers or self.unwritten)


def idle_after(recovery: Recovered, later: Sequence[Entry]) -> Idle:
    written = recovery.partitions if recovery.writer else []
    idle = Idle(set(recovery.partitions), set(recovery.readers), set(written))
    new: dict[str, Sent] = {}
    for entry in later:
        match entry:
            case _ if entry.time > recovery.time + recovery.limit_s:
                break
            case Sent(value=value):
                new[value] = entry
            case Read(reader, partition, _, value) if value in new:
                idle.unread.discard(partition)
                idle.readers.discard(reader)
            case Stored(value) if value in new and new[value].writer != OPERATOR:
                idle.unwritten.discard(new[value].partition)
    return idle


def stalls(history: Sequence[Entry]) -> Iterator[Breach]:
    for at, entry in enumerate(history):
        if isinstance(entry, Recovered):
            idle, within = idle_after(entry, history[at:]), f"within {entry.limit_s:g} s"
            if idle.unread or idle.readers:
                detail = f"partitions {sorted(idle.unread)} and readers {sorted(idle.readers)}"
                yield Breach(entry.step, Rule.GOES_ON, "reader", f"{detail} get nothing {within}")
            if idle.unwritten:
                detail = f"no record reaches the partitions {sorted(idle.unwritten)} {within}"
                yield Breach(entry.step, Rule.GOES_ON, "writer", detail)


def needless_errors(history: Sequence[Entry]) -> Iterator[Breach]:
    harmless_step, closing = None, set()
    for entry in history:
        match entry:
            case Harmless():
                harmless_step = entry.step
            # The last commit may fail, for example during a rebalance.
            case Called(client, "close"):
                closing.add(client)
            case Raised(client, error) if entry.step == harmless_step and client not in closing:
                yield Breach(entry.step, Rule.GOES_ON, "error", f"{client} returns: {error}")


def breaches(history: Sequence[Entry]) -> list[Breach]:
    """The first of each kind."""
    checks = (
        skipped_records, dropped_records, second_readers, missed_deadlines, stalls, needless_errors,
    )
    return list(dict.fromkeys(breach for check in checks for breach in check(history)))


@dataclass
class Verdict:
    """Of one run. A run that stalls does not reach its later events."""

    breaches: list[Breach]
    last_step: int


def is_excused(breach: Breach, stock: Sequence[Verdict]) -> bool:
    """Whether a stock client breaks the rule in the same way, and none keeps it."""
    witnesses = [it for it in stock if it.last_step >= breach.step]
    return bool(witnesses) and all(breach in it.breaches for it in witnesses)
