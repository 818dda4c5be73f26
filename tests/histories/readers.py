"""Searches for records that readers should have been given and were not, or the other way round.

A search takes a history and its logs, and yields the class and the place of each case.
"""

from collections import defaultdict

from histories.logs import by_key, polls


def of_acknowledged_records(_, logs):
    for key, log in logs.items():
        last_read = max((log.places[value] for value in log.read), default=-1)
        for value, offset in log.acknowledged.items():
            if value not in log.read:
                case = {"key": key, "value": value, "offset": offset}
                yield "unseen", case
                if offset is not None and log.places[value] <= last_read:
                    yield "lost-write", case


def of_offsets(_, logs):
    for key, log in logs.items():
        offsets_of = defaultdict(list)
        for offset, values in sorted(log.values_at.items()):
            if len(values) > 1:
                yield "inconsistent-offsets", {"key": key, "offset": offset, "values": values}
            for value in values:
                offsets_of[value].append(offset)
        for value, offsets in offsets_of.items():
            if len(offsets) > 1:
                yield "duplicate", {"key": key, "value": value, "offsets": offsets}


def of_what_cannot_be_there(history, logs):
    for key, log in logs.items():
        for value in sorted(log.read & log.refused):
            yield "G1a", {"key": key, "value": value}
        for value in sorted(log.read - log.sent):
            yield "never-sent", {"key": key, "value": value}
    for operation in history:
        sent, given = by_key(operation)
        for key in sent.keys() & given.keys():
            for value in sorted(set(sent[key]) & set(given[key])):
                where = {"key": key, "value": value, "index": operation["index"]}
                yield "precommitted-read", where


def of_groups(history, logs):
    """A member begins where the group has committed, and that is behind what members were given."""
    group_of, given = {}, defaultdict(set)
    for operation in history:
        process = operation["process"]
        if operation["f"] == "subscribe":
            group_of[process] = operation.get("group", "")
        elif process in group_of:
            for key, pairs in polls(operation):
                given[group_of[process], key].update(value for _, value in pairs)
    for (group, key), values in sorted(given.items()):
        places = {logs[key].places[value] for value in values}
        for place in sorted(set(range(max(places, default=0))) - places):
            yield "group-skip", {"group": group, "key": key, "value": logs[key].order[place]}


def of_ends(history, _):
    """An operation without an end may have done anything."""
    under_way = {}
    for operation in history:
        if operation["type"] == "invoke":
            under_way[operation["process"]] = operation["index"]
        else:
            under_way.pop(operation["process"], None)
    for process, index in under_way.items():
        yield "unfinished", {"process": process, "index": index}


SEARCHES = (
    of_acknowledged_records, of_offsets, of_what_cannot_be_there, of_groups, of_ends,
)
