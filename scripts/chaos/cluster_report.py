"""The results of `cluster` for people: a line for each run, a table, and docs/chaos-report.md."""

import textwrap
from collections import Counter

from cluster_scenarios import SCENARIOS
from kit import tables
from kit.binary import ROOT

REPORT = ROOT / "docs" / "chaos-report.md"
LIBRARIES = {
    "librdkafka": "librdkafka (confluent-kafka)", "java": "Apache Kafka's Java client",
    "highwater": "Highwater's own client",
}
HEAD = (
    "scenario", "runs", "faults", "new disks", "operations", "acknowledged", "unknown", "read",
    "longest lag", "anomalies", "failed runs",
)
TEXT = """\
# Chaos with real processes

`scripts/chaos/cluster` has clients use a cluster of three nodes while faults come and go, and looks
for what a log that keeps its promises never shows. It wrote this page after a long run:

    {command}

{table}

* *faults*: how often something was taken away.
* *new disks*: how often a node was refused at its start, with the reason, and got an empty disk
  under load as [cluster.md](cluster.md) says under "A lost disk". In `replace` that has to follow
  every fault. In `damage` it may follow damage of several files, such as the vote and its spare;
  any single file has to be repaired.
* *acknowledged*: records that a producer was told the offset of. *unknown*: those that it gave up;
  they may be there or not. *read*: records that consumers were given, all of them together.
* *longest lag*: from when a record was known to be there to the beginning of a poll that did not
  bring it, in the worst case of all runs. It is no anomaly: a fault may last that long.
* *failed runs*: those with an anomaly, with a client or a node that ended by itself, with a cluster
  that was not whole again in time, or with replicas that differ.

## What happens

{scenarios}

A mix of faults lasts half a second to four seconds, and one in four is none. Then everything is
given back, the cluster has to be whole, all records are read once more, and the replicas on the
three disks are compared. In `damage` the node is restarted and scrubbed before that. An old image
is one from before the node's last start. Packets are late in the queue of a narrow cable (tbf).

{faults}

## Who uses it

Three idempotent producers with `acks=all`, a consumer that is assigned all partitions, two members
of a group, and whoever reads everything in the end. Each writes down what it begins, and what it is
told. Beside other libraries Java's has one of the six, another one with each seed.

{clients}

## What is looked for

The anomalies of `jepsen.tests.kafka`, by its names: lost-write, unseen, inconsistent-offsets,
duplicate, G1a, poll-skip, nonmonotonic-poll, nonmonotonic-send, and the same within one operation;
`scripts/chaos/histories/analysis.py` explains them. What Kafka allows is none: records of others
come between those of one send, and members of a group go on at another place after a rebalance.

{legal}

## Once more

    scripts/chaos/cluster --scenario NAME --seed N        the same faults, not to the millisecond
    scripts/chaos/cluster --scenario partition --acks 1   has to fail: one disk is not enough
    scripts/chaos/cluster --check history.jsonl           the history of a run that failed

A run that failed keeps its directory. `history.edn` in it is for Jepsen's own checker.
"""


def named(counts):
    return ", ".join(f"{name} {count:,}" for name, count in counts.items()) or "none"


def line(result):
    return (
        f"seed {result.seed}: {result.operations:,} operations, {result.acknowledged:,} records "
        f"acknowledged, {result.unknown} unknown; faults: {named(result.faults)}; longest lag "
        f"{result.lag_s:.2f} s; anomalies: {named(result.anomalies)}"
    )


def summed(results, field):
    """Counts by name, of all runs together."""
    counts = Counter()
    for result in results:
        counts.update(getattr(result, field))
    return dict(sorted(counts.items()))


def row(name, results):
    figures = ("new_disks", "operations", "acknowledged", "unknown", "read")
    return (
        name, len(results), sum(summed(results, "faults").values()),
        *(sum(getattr(result, figure) for result in results) for figure in figures),
        f"{max(result.lag_s for result in results):.1f} s", named(summed(results, "anomalies")),
        sum(bool(result.failure) for result in results),
    )


def table(results):
    names = dict.fromkeys(result.scenario for result in results)
    by_name = {name: [one for one in results if one.scenario == name] for name in names}
    return tables.table(HEAD, [row(name, of_it) for name, of_it in by_name.items()])


def paragraph(what, list_of_it):
    return textwrap.fill(f"{what}: {list_of_it}.", 100)


def write(results, command, clients):
    names = dict.fromkeys(result.scenario for result in results)
    scenarios = tables.table(
        ("scenario", "faults"), [(name, SCENARIOS[name].about) for name in names]
    )
    libraries = ", ".join(LIBRARIES[name] for name in clients)
    REPORT.write_text(encoding="utf-8", data=TEXT.format(
        command=command, table=table(results), scenarios=scenarios,
        faults=paragraph("In all runs together", named(summed(results, "faults"))),
        clients=paragraph("By turns they are of", libraries),
        legal=paragraph("Such cases in all runs together", named(summed(results, "legal"))),
    ))
