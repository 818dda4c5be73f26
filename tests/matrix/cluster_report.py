"""The results of `cluster`: a line for each run, a table, and a part of docs/guarantees.md."""

import textwrap
from collections import Counter

from matrix.cluster_scenarios import Result
from histories.totals import TOTALS
from kit import pages, tables
from kit.binary import ROOT

RESULTS_PAGE = ROOT / "docs" / "guarantees.md"
LIBRARIES = {
    "librdkafka": "librdkafka (confluent-kafka)", "java": "Apache Kafka's Java client",
    "highwater": "Highwater's own client",
}
HEAD = (
    "scenario", "runs", "faults", "new disks", "short-lived producers", "acknowledged", "unknown",
    "longest lag", *TOTALS, "failed runs",
)
RESULTS = """\
```sh
{command}
```

{summary}

{table}

{faults}
{anomalies}
{legal}
{clients}
"""


def named(counts):
    return ", ".join(f"{name} {count:,}" for name, count in counts.items()) or "none"


def line(result):
    return (
        f"seed {result.seed}: {result.operations:,} operations, {result.acknowledged:,} records "
        f"acknowledged, {result.unknown} unknown; faults: {named(result.faults)}; longest lag "
        f"{result.lag_s:.2f} s; {totals([result])}; anomalies: {named(result.anomalies)}"
    )


def totals(results: list[Result]) -> str:
    counts = summed(results, "totals")
    return ", ".join(f"{counts.get(name, 0):,} {name}" for name in TOTALS)


def summary(results: list[Result]) -> str:
    failed = sum(bool(result.failure) for result in results)
    acknowledged = sum(result.acknowledged for result in results)
    return (
        f"{len(results)} runs, {totals(results)}; {failed} runs failed, "
        f"{acknowledged:,} records acknowledged"
    )


def summed(results, field):
    """Counts by name, of all runs together."""
    counts = Counter()
    for result in results:
        counts.update(getattr(result, field))
    return dict(sorted(counts.items()))


def row(name, results):
    figures = ("new_disks", "producers", "acknowledged", "unknown")
    return (
        name, len(results), sum(summed(results, "faults").values()),
        *(sum(getattr(result, figure) for result in results) for figure in figures),
        f"{max(result.lag_s for result in results):.1f} s",
        *(summed(results, "totals").get(total, 0) for total in TOTALS),
        sum(bool(result.failure) for result in results),
    )


def table(results):
    names = dict.fromkeys(result.scenario for result in results)
    by_name = {name: [one for one in results if one.scenario == name] for name in names}
    return tables.table(HEAD, [row(name, of_it) for name, of_it in by_name.items()])


def paragraph(what, list_of_it):
    return textwrap.fill(f"{what}: {list_of_it}.", 100)


def replace_part(page, name, text):
    page.write_text(pages.with_parts(page.read_text("utf-8"), {name: text}), "utf-8")


def write(results, command, clients):
    libraries = ", ".join(LIBRARIES[name] for name in clients)
    replace_part(RESULTS_PAGE, "chaos results", RESULTS.format(
        command=" \\\n    ".join(textwrap.wrap(command, 100, break_on_hyphens=False)),
        table=table(results), summary=f"{summary(results)}.",
        anomalies=paragraph("Anomalies", named(summed(results, "anomalies"))),
        faults=paragraph("Faults injected", named(summed(results, "faults"))),
        clients=paragraph("Clients", libraries),
        legal=paragraph("Cases that Kafka allows", named(summed(results, "legal"))),
    ))
