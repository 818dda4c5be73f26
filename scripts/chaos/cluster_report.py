"""The results of `cluster` for people: a line for each run, a table, and docs/chaos-report.md."""

import textwrap
from collections import Counter

from cluster_scenarios import SCENARIOS, Result
from histories.totals import TOTALS
from kit import tables
from kit.binary import ROOT

REPORT = ROOT / "docs" / "chaos-report.md"
LIBRARIES = {
    "librdkafka": "librdkafka (confluent-kafka)", "java": "Apache Kafka's Java client",
    "highwater": "Highwater's own client",
}
HEAD = (
    "scenario", "runs", "faults", "new disks", "short-lived producers", "acknowledged", "unknown",
    "longest lag", *TOTALS, "failed runs",
)
TEXT = """\
# Chaos tests with real processes

`scripts/chaos/cluster` runs Kafka clients against a cluster of three or five nodes, injects faults,
and checks the clients' histories for lost, duplicated and reordered records. It needs root. The
script generates this page from the text in `scripts/chaos/cluster_report.py`.

## Results

    {command}

{summary}

{table}

| column | meaning |
|---|---|
| new disks | A node was rejected at startup and got an empty disk under load ([cluster.md](cluster.md)). In `replace` this must follow every fault. In `damage` it may follow the corruption of several files, such as the vote and its spare; any single file must be repaired. |
| acknowledged | Records that the client library reported as stored. |
| unknown | Records for which the library reported an error. They may or may not be stored. |
| longest lag | The longest time from when a record was known to be stored to the start of a poll that did not return it. A fault may last that long, so this is not an anomaly. |
| lost | Acknowledged records that no consumer read, not even the final read of the whole topic. |
| duplicated | Records found at more than one offset. |
| reordered | Records stored before an earlier record of the same producer, or before a record that was acknowledged before they were sent. |
| failed runs | Runs with any anomaly, a short-lived producer that reported an error, a client or node that exited by itself, a cluster that did not recover in time, or replicas that differ. |

{faults}

{anomalies}

{legal}

## Scenarios

{scenarios}

A mix of faults lasts 0.5 to 4 seconds, and one mix in four is empty; pauses follow each other about
every three seconds. At the end all faults are lifted, the cluster must recover, a consumer reads
every partition to its end, and the replicas on disk are compared batch by batch.

* In `damage` the node is restarted and scrubbed before the final checks.
* An old image is a copy of the disk from before the node's last startup.
* Packets between nodes are delayed by the queue of a rate-limited link (tbf).
* Responses to producers are delayed by a TCP relay that the nodes advertise. Requests pass at once.
* In `pause` and `five-pause` the relay holds these responses during the pause and for 1 to 1.5
  seconds after it. The remaining leader loses its lease, rejects batches and accepts batches again
  before a producer sees the first response. The watchdog is off, so connections stay open.
* Of five nodes, three keep the metadata. The other two join before the topic is created.

## Clients

{clients}

All producers are idempotent and use `acks=all`. Each client records every operation and its result.

| scenarios | producers | consumers |
|---|---|---|
| with short-lived producers | 24 short-lived ones at a time from each of librdkafka and Java, and one long-lived one | one that is assigned all partitions, and one group member |
| all others | three long-lived ones | one that is assigned all partitions, and two group members |

A short-lived producer has the library's default retries and a delivery timeout of 45 seconds. It
sends two or three records to each of three partitions that have no state for it, up to 0.8 seconds
apart and without waiting for responses. While responses are delayed it therefore has several
batches in flight, from its first batch on. Then it waits for the results and is closed.

Without short-lived producers, one of the six clients is Java's, a different one for each seed.

## Anomalies

The checker finds the anomalies of `jepsen.tests.kafka`, under the same names: lost-write, unseen,
inconsistent-offsets, duplicate, G1a, poll-skip, nonmonotonic-poll, nonmonotonic-send, and their
forms within one operation. `scripts/chaos/histories/analysis.py` defines them. Kafka allows two
cases, which are counted separately: other producers' records come between those of one send, and a
group member resumes at another offset after a rebalance.

## Repeating a run

    scripts/chaos/cluster --scenario NAME --seed N        the same faults; the timing varies
    scripts/chaos/cluster --scenario partition --acks 1   must fail: one disk is not enough
    scripts/chaos/cluster --check history.jsonl           checks the history of a failed run again

A failed run keeps its directory. `history.edn` in it is the input for Jepsen's own checker.
"""  # noqa: E501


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


def write(results, command, clients):
    scenarios = tables.table(
        ("scenario", "nodes", "replicas", "short-lived producers", "faults"),
        [
            (name, one.nodes, one.replication_factor, "yes" * one.is_short_lived, one.about)
            for name, one in SCENARIOS.items()
        ],
    )
    libraries = ", ".join(LIBRARIES[name] for name in clients)
    REPORT.write_text(encoding="utf-8", data=TEXT.format(
        command=command, table=table(results), scenarios=scenarios, summary=f"{summary(results)}.",
        anomalies=paragraph("Anomalies", named(summed(results, "anomalies"))),
        faults=paragraph("Faults injected", named(summed(results, "faults"))),
        clients=paragraph("Libraries in the runs above", libraries),
        legal=paragraph("Cases that Kafka allows", named(summed(results, "legal"))),
    ))
