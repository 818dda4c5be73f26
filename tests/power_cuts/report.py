"""The results of the rig's runs, as a table for people and as JSON."""

import dataclasses
import json

from kit import tables
from power_cuts.check import Outcome

COLUMNS = (
    "system", "set-up", "barrier", "cuts", "acknowledged", "lost", "duplicated", "holes",
    "out of place", "no start",
)


@dataclasses.dataclass
class Row:
    """One system on one set-up."""

    system: str
    setup: str
    barrier: str = ""
    runs: int = 0
    records: int = 0
    outcome: Outcome = dataclasses.field(default_factory=Outcome)
    facts: dict = dataclasses.field(default_factory=dict)
    failures: list = dataclasses.field(default_factory=list)

    def cells(self):
        outcome = self.outcome
        return (
            self.system, self.setup, self.barrier, outcome.cuts, outcome.acknowledged,
            outcome.lost, outcome.duplicated, outcome.holes,
            outcome.misplaced + outcome.foreign, outcome.refused,
        )


def table(rows):
    return tables.table(COLUMNS, [row.cells() for row in rows])


def document(rows, seed):
    """Everything, one JSON object."""
    return json.dumps({"seed": seed, "rows": [dataclasses.asdict(row) for row in rows]}, indent=1)
