"""Judges a recording by the criteria of docs/guarantees.md."""

import math
from collections import Counter
from collections.abc import Iterator
from statistics import fmean
from typing import NamedTuple

from kit.tables import table

from .samples import TITLES, Recording

# A shorter run is still filling its caches and retention periods in its second half.
FLAT_FROM_S = 1200
GROWTH = 1.05
SLACK = {"memory": 2, "descriptors": 10, "files": 20, "disk": 8}
# Of its planned rounds, which every workload has to complete in each half.
PROGRESS_SHARE = 0.2


class Usage(NamedTuple):
    """Of one resource on one node. The quarters are means, or NaN without samples."""

    resource: str
    node: int
    third_quarter: float
    last_quarter: float
    peak: float
    budget: float


def usages(recording: Recording) -> Iterator[Usage]:
    for resource, budgets in recording.plan.budgets.items():
        for node, budget in enumerate(budgets, 1):
            own = [it for it in recording.samples if it.node == node]
            third, last = (
                [it.used[resource] for it in own if it.at_s * 4 // recording.plan.seconds == at]
                or [math.nan]
                for at in (2, 3)
            )
            peaks = (it.memory_peak if resource == "memory" else it.used[resource] for it in own)
            peak = max(peaks, default=math.nan)
            yield Usage(resource, node, fmean(third), fmean(last), peak, budget)


def rounds_until(recording: Recording, at_s: float) -> Counter[str]:
    return Counter(next((it.rounds for it in reversed(recording.progress) if it.at_s <= at_s), {}))


def failures(recording: Recording) -> list[str]:
    plan = recording.plan
    found = list(recording.outcome.failures) if recording.outcome else ["the run did not finish"]
    for usage in usages(recording):
        subject = f"node {usage.node}, {TITLES[usage.resource]}"
        if not usage.peak <= usage.budget:
            found.append(f"{subject}: {usage.peak:.0f} exceeds the budget of {usage.budget:.0f}")
        is_flat = usage.last_quarter <= usage.third_quarter * GROWTH + SLACK[usage.resource]
        if plan.seconds >= FLAT_FROM_S and not is_flat:
            found.append(
                f"{subject}: not flat, from {usage.third_quarter:.0f} to {usage.last_quarter:.0f}"
            )
    first = rounds_until(recording, plan.seconds / 2)
    second = rounds_until(recording, plan.seconds) - first
    for name, rate in plan.rates.items():
        planned = rate * plan.seconds / 2
        done = min(first[name], second[name])
        if done < planned * PROGRESS_SHARE:
            found.append(f"{name}: only {done} of {planned:.0f} rounds in one half of the run")
    return found


def summary(recording: Recording) -> str:
    """In Markdown."""
    plan, outcome = recording.plan, recording.outcome
    result = "FAILED" if failures(recording) else "passed"
    if plan.seconds < FLAT_FROM_S:
        result += " (too short to judge flatness)"
    command = f"TEST_SOAK_SECONDS={plan.seconds} scripts/test --gate --only churn"
    text = f"`{command}` with {plan.version}: {result}."
    if outcome:
        text += f"\n{outcome.acknowledged:,} records acknowledged, {outcome.aborted:,} aborted."
    counts = (
        table(("workload", "rounds"), sorted(rounds_until(recording, math.inf).items())),
        table(("event", "times"), sorted(Counter(it.action for it in recording.events).items())),
    )
    head = ("resource", "node", "third quarter", "last quarter", "peak", "budget")
    rows = [
        (TITLES[resource], *("-" if math.isnan(it) else round(it) for it in numbers))
        for resource, *numbers in usages(recording)
    ]
    return "\n\n".join((text, *counts, table(head, rows)))
