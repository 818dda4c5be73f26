"""What all operations of a history together say of each key: its log, who sent and who read it."""

from collections import defaultdict
from typing import NamedTuple


# What has a list of sends and polls as its value; `txn` has both.
OF_RECORDS = ("send", "poll", "txn")
# The process that notes faults, by the name that Jepsen has for it.
FAULTS = "nemesis"


def parts(operation, name):
    """What follows the name in each of its parts that has it."""
    if operation["f"] in OF_RECORDS:
        yield from (rest for part, *rest in operation["value"] if part == name)


class Sent(NamedTuple):
    """A record that an operation sends."""

    key: int
    value: int
    # Not every acknowledgement has it.
    offset: int | None
    is_acknowledged: bool


def sends(operation):
    for key, value in parts(operation, "send"):
        if isinstance(value, list):
            offset, number = value
            yield Sent(key, number, offset, True)
        else:
            yield Sent(key, value, None, False)


def polls(operation):
    """(key, [[offset, value], ...]) of each key that it was given records of."""
    for given in parts(operation, "poll"):
        for one in given:
            yield from ((key, pairs) for key, pairs in one.items() if pairs)


def by_key(operation):
    """The values that it sends and those that it is given, each by key and in their order."""
    sent, given = defaultdict(list), defaultdict(list)
    for one in sends(operation):
        sent[one.key].append(one.value)
    for key, pairs in polls(operation):
        given[key] += [value for _, value in pairs]
    return sent, given


def highest_offsets(operation):
    """By key, the highest offset that it proves to be there."""
    highest = {}
    found = [(one.key, one.offset) for one in sends(operation) if one.offset is not None]
    found += [(key, pairs[-1][0]) for key, pairs in polls(operation)]
    for key, offset in found:
        highest[key] = max(highest.get(key, -1), offset)
    return highest


class Log:
    """One key."""

    def __init__(self):
        self.sent, self.refused, self.read = set(), set(), set()
        # The offset of each value that was acknowledged, as far as it is known.
        self.acknowledged = {}
        # By offset, what was sent or read there. More than one value is an anomaly.
        self.values_at = defaultdict(list)
        # A value for each offset in their order, and the first place there of every value. Offsets
        # may have gaps.
        self.order, self.places = [], {}

    def note(self, offset, value):
        if value not in self.values_at[offset]:
            self.values_at[offset].append(value)

    def put_in_order(self):
        for _, values in sorted(self.values_at.items()):
            for value in values:
                self.places.setdefault(value, len(self.order))
            self.order.append(values[0])

    def wrong_step(self, what, before, after):
        """What is wrong when `after` follows `before` in a send or a poll; None if nothing is, or
        if nobody knows where they are."""
        if before not in self.places or after not in self.places:
            return None
        step = self.places[after] - self.places[before]
        if step < 1:
            return f"nonmonotonic-{what}"
        return f"{what}-skip" if step > 1 else None


def logs_of(history):
    """The logs by key."""
    logs = defaultdict(Log)
    for operation in history:
        for one in sends(operation):
            log = logs[one.key]
            log.sent.add(one.value)
            if operation["type"] == "fail":
                log.refused.add(one.value)
            elif one.is_acknowledged:
                log.acknowledged[one.value] = one.offset
                if one.offset is not None:
                    log.note(one.offset, one.value)
        for key, pairs in polls(operation):
            log = logs[key]
            for offset, value in pairs:
                log.read.add(value)
                log.note(offset, value)
    for log in logs.values():
        log.put_in_order()
    return dict(sorted(logs.items()))
