"""Counts what a healthy cluster must not do under load: elections and lost links."""

import contextlib
import json
from collections.abc import Iterator

from .changes import Figure, Stage

LINK_LOST = "node lost"


def epochs(stage: Stage, topics: list[str]) -> int:
    """The sum of the leader epochs, which every election increases."""
    reports = (json.loads(stage.live.command("topic", "describe", it, "--json")) for it in topics)
    return sum(one["leader_epoch"] for report in reports for one in report["partitions"])


@contextlib.contextmanager
def lost_links(stage: Stage, key: str) -> Iterator[None]:
    """Notes how many links the nodes reported as lost. A node that restarts has a new output."""
    before = {node.output: node.output.count for node in stage.cluster.nodes.values()}
    yield
    lost = 0
    for output in (node.output for node in stage.cluster.nodes.values()):
        new = output.count - before.get(output, 0)
        assert new <= len(output.lines), f"a node logged {new} lines:\n{output.tail()}"
        lost += sum(LINK_LOST in line for line in output.lines[len(output.lines) - new :])
    stage.note(f"{key}_lost_links", lost)


@contextlib.contextmanager
def disturbances(stage: Stage, key: str, *topics: str) -> Iterator[None]:
    """Notes lost links, and elections of the controller and in `live` and `topics`."""
    names = [stage.live.name, *topics]
    before, controller = epochs(stage, names), stage.coordinator()
    with lost_links(stage, key):
        yield
    elections = epochs(stage, names) - before + (stage.coordinator() != controller)
    stage.note(f"{key}_elections", elections)


def disturbance_figures(key: str) -> list[Figure]:
    return [
        Figure(f"{key}_elections", "  elections", "", sum, limit=0),
        Figure(f"{key}_lost_links", "  lost links", "", sum, limit=0),
    ]
