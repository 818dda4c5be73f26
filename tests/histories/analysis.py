"""What is wrong with a history, by the names that `jepsen.tests.kafka` has for it:

    lost-write             acknowledged, and whoever read on behind it was not given it
    unseen                 acknowledged, and read by nobody up to the end
    inconsistent-offsets   two values at one offset
    duplicate              one value at two offsets
    G1a                    read though it was refused
    precommitted-read      read by the operation that sends it
    int-poll-skip, int-nonmonotonic-poll
                           one poll leaves records out, or goes back
    poll-skip, nonmonotonic-poll
                           the same from one poll of a process to its next one
    int-send-skip, int-nonmonotonic-send
                           records of one send are not next to each other, or in another order
    nonmonotonic-send      records of a process stand in front of those that it sent before
    G0-realtime            so do those of anybody whose send began after the others' had ended

and three that Jepsen does not look for:

    never-sent             read, and sent by nobody
    group-skip             a group goes on behind a record that none of its members was given
    unfinished             an operation that does not end: the history is not whole

What is legal is counted apart: records of others come between those of one send, and a member of a
group goes on at another place after a rebalance. Jepsen allows G0-realtime to transactions, whose
records have their places before they end; here each record is for itself.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from histories import lag, order, readers
from histories.logs import logs_of

# Gravest first.
CLASSES = (
    "lost-write", "unseen", "inconsistent-offsets", "duplicate", "never-sent", "G1a",
    "precommitted-read", "group-skip", "int-poll-skip", "int-nonmonotonic-poll", "poll-skip",
    "nonmonotonic-poll", "int-nonmonotonic-send", "nonmonotonic-send", "G0-realtime",
    "int-send-skip", "unfinished",
)
ALWAYS_LEGAL = {"int-send-skip"}
LEGAL_IN_GROUPS = {"poll-skip", "nonmonotonic-poll"}


@dataclass
class Analysis:
    """Cases by class, each a dictionary that says where it is."""

    anomalies: dict = field(default_factory=dict)
    legal: dict = field(default_factory=dict)
    lag_ns_max: int = 0


def analyse(history):
    logs = logs_of(history)
    members = {one["process"] for one in history if one["f"] == "subscribe"}
    found = defaultdict(list)
    for search in (*readers.SEARCHES, *order.SEARCHES):
        for name, case in search(history, logs):
            found[name].append(case)

    def is_legal(name, case):
        return name in ALWAYS_LEGAL or (name in LEGAL_IN_GROUPS and case["process"] in members)

    analysis = Analysis(lag_ns_max=lag.longest_ns(history))
    for name in sorted(found, key=CLASSES.index):
        legal = [case for case in found[name] if is_legal(name, case)]
        anomalies = [case for case in found[name] if not is_legal(name, case)]
        if legal:
            analysis.legal[name] = legal
        if anomalies:
            analysis.anomalies[name] = anomalies
    return analysis
