"""Searches for records that were sent, or given to readers, in another order than the log's.

As in `readers`, a search yields the class and the place of each case.
"""

from collections import defaultdict

from histories.logs import by_key, sends


def within_operations(history, logs):
    for operation in history:
        if operation["type"] == "invoke":
            continue
        sent, given = by_key(operation)
        # Between two assignments a member may have missed anything.
        for one in operation.get("rebalance-log", ()):
            for key in one["keys"]:
                given.pop(key, None)
        for what, values_of in (("send", sent), ("poll", given)):
            for key, values in values_of.items():
                # A record that is not in the log must not hide the order of its neighbours.
                stored = [value for value in values if value in logs[key].places]
                for before, after in zip(stored, stored[1:], strict=False):
                    if wrong := logs[key].wrong_step(what, before, after):
                        where = {"key": key, "values": [before, after]}
                        yield f"int-{wrong}", where | {"index": operation["index"]}


def between_operations(history, logs):
    """From the last value of a process's operation to the first one of its next."""
    last_sent, last_given = defaultdict(dict), defaultdict(dict)
    for operation in history:
        process = operation["process"]
        if operation["type"] in ("invoke", "fail"):
            continue
        if operation["f"] in ("assign", "subscribe"):
            begins_anew = operation.get("seek-to-beginning?")
            for key in list(last_given[process]):
                if begins_anew or key not in operation["value"]:
                    del last_given[process][key]
        sent, given = by_key(operation)
        for what, last, values_of in (
            ("send", last_sent[process], sent), ("poll", last_given[process], given)
        ):
            for key, values in values_of.items():
                wrong = key in last and logs[key].wrong_step(what, last[key], values[0])
                # Others may send between two operations.
                if wrong and wrong != "send-skip":
                    where = {"key": key, "values": [last[key], values[0]]}
                    yield wrong, where | {"process": process, "index": operation["index"]}
                last[key] = values[-1]


def in_real_time(history, _):
    """A send that begins when others have ended gets places behind theirs."""
    highest, highest_before = {}, {}
    for operation in history:
        if operation["f"] != "send":
            continue
        process = operation["process"]
        if operation["type"] == "invoke":
            keys = {one.key for one in sends(operation)}
            highest_before[process] = {key: highest.get(key, -1) for key in keys}
            continue
        before = highest_before.pop(process, {})
        for key, value, offset, _ in sends(operation):
            if offset is None:
                continue
            highest[key] = max(highest.get(key, -1), offset)
            if offset < before.get(key, -1):
                where = {"key": key, "value": value, "offset": offset}
                yield "G0-realtime", where | {"behind": before[key], "index": operation["index"]}


SEARCHES = (within_operations, between_operations, in_real_time)
