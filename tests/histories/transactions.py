"""Anomalies of a consume-transform-produce loop, named as in Jepsen's Kafka workload and reports:

    G1a                    aborted read: a record of a transaction that failed or was never ended
    lost-write             no record of a committed transaction is read
    torn-transaction       only some records of a transaction are read
    duplicate              an input has several outputs
    unseen                 an acknowledged input has no output
    inconsistent-offsets   two readers disagree about an offset
"""

from collections import Counter
from collections.abc import Iterable

# Input and transaction, by partition and offset.
Output = dict[tuple[int, int], tuple[int, str]]


class History:
    """From the lines `invoke NAME RECORDS` before a commit, `ok NAME` and `fail NAME`."""

    def __init__(self, lines: Iterable[str]) -> None:
        events = [line.split() for line in lines]
        self.sizes = {it[1]: int(it[2]) for it in events if it[0] == "invoke"}
        self.committed = {it[1] for it in events if it[0] == "ok"}
        self.aborted = {it[1] for it in events if it[0] == "fail"}


def anomalies(history: History, inputs: set[int], live: Output, final: Output) -> dict[str, object]:
    """`live` was read during the faults, `final` after them. Up to ten examples of each anomaly."""
    sizes = Counter(name for _, name in final.values())
    copies = Counter(number for number, _ in final.values())
    read = {name for _, name in live.values()} | set(sizes)
    found: dict[str, Iterable[object]] = {
        "G1a": read - (history.sizes.keys() - history.aborted),
        "lost-write": history.committed - sizes.keys(),
        "torn-transaction": [it for it, size in sizes.items() if size < history.sizes.get(it, 0)],
        "duplicate": [number for number, count in copies.items() if count > 1],
        "unseen": inputs - copies.keys(),
        "inconsistent-offsets": {place for place, _ in live.items() ^ final.items()},
    }
    return {name: sorted(examples, key=str)[:10] for name, examples in found.items() if examples}
