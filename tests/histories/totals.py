"""How many records of a history were lost, duplicated or reordered.

One record often shows up in several anomalies; it counts once in each total. The totals describe
the log. A poll that skips or repeats records is an anomaly too, but is in none of them.
"""

from histories.analysis import Analysis

# The classes of anomalies behind each total.
TOTALS = {
    "lost": ("lost-write", "unseen"),
    "duplicated": ("duplicate",),
    "reordered": ("int-nonmonotonic-send", "nonmonotonic-send", "G0-realtime"),
}


def record_of(case: dict) -> tuple[int, int]:
    """Key and value. Of two records in the wrong order, the one that should have come second."""
    return case["key"], case["values"][-1] if "values" in case else case["value"]


def totals(analysis: Analysis) -> dict[str, int]:
    return {
        total: len({record_of(case) for name in names for case in analysis.anomalies.get(name, ())})
        for total, names in TOTALS.items()
    }
