"""How far readers are behind: a figure for liveness, no anomaly."""

import bisect
from collections import defaultdict

from histories.logs import FAULTS, highest_offsets


def longest_ns(history):
    """The longest time between the moment when a record was known to be there, to a reader that was
    assigned its key, and the beginning of a poll by which it had not been given it.

    Left out are readers that go back to the beginning, where everything is old, and the time before
    the first note of faults, in which clients warm up.
    """
    notes = (one["time"] for one in history if one["process"] == FAULTS)
    warm = next(notes, 0)
    # By key, whenever a higher offset became known: the offsets, and the times beside them.
    offsets, times = defaultdict(list), defaultdict(list)
    for operation in history:
        for key, offset in highest_offsets(operation).items():
            if not offsets[key] or offset > offsets[key][-1]:
                offsets[key].append(offset)
                times[key].append(operation["time"])
    positions, assigned, began, longest = {}, {}, {}, 0
    for operation in history:
        process = operation["process"]
        if operation["type"] == "invoke":
            began[process] = operation["time"]
        elif operation["f"] == "assign":
            before = positions.pop(process, {})
            assigned[process] = operation["time"]
            if not operation.get("seek-to-beginning?"):
                positions[process] = {key: before.get(key, -1) for key in operation["value"]}
        elif operation["f"] == "poll" and process in positions:
            position = positions[process]
            position.update(highest_offsets(operation))
            for key, offset in position.items():
                next_one = bisect.bisect_right(offsets[key], offset)
                if next_one < len(offsets[key]):
                    since = max(times[key][next_one], assigned[process], warm)
                    longest = max(longest, began[process] - since)
    return longest
